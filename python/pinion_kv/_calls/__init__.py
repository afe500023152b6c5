"""The path of a call: its first try, its deadline and its retries."""
