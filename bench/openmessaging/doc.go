// Package openmessaging has a driver file and workloads for the OpenMessaging Benchmark, and tests that keep them
// valid. docs/reference/openmessaging.md says how to run them.
package openmessaging
