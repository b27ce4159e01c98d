"""Keys, certificates and the encryption of secrets."""
