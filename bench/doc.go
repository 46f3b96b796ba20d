// Package bench measures mortard, its base and other brokers as real processes. It serves `make bench`, and is not
// meant for applications. docs/internals/benchmarking.md describes the method.
//
// A row is one load, and a system is a broker with a client library. A plan says which systems take how many turns in
// which rows. The arena runs the plan: it keeps each broker running from its warm-up to its last turn, and lets the
// systems of a row take turns, so that they can be compared by the ratios of their turns in the same rounds.
package bench
