"""The failover benchmark. It runs the reference deployment in packaging/reference; start it with benches/failover."""
