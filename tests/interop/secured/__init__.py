"""What `run-security` sets up and checks."""
