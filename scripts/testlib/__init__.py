"""The test runner of scripts/test. docs/decisions/0017-build-and-test-time.md gives its reasons."""
