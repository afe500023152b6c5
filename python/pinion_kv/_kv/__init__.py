"""Operations on keys and ranges: batches, scans, bulk loads, watches and estimates."""
