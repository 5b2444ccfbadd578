"""The parts of ops/bench/queue-bench."""
