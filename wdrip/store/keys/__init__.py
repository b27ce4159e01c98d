"""The encryption keys of a bucket: their index, verification and rotation."""
