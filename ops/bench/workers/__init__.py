"""The parts of ops/bench/worker-bench."""
