"""What wdrip stores in the bucket, for both commands and activities."""
