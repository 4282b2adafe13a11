"""The program behind `scripts/bench`. It starts brokers with the harness, and loads them with `crates/dev/bench`."""
