"""Steps that repair a machine or recreate wdrip's CRDs."""
