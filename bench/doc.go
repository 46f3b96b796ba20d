// Package bench measures mortard, its base and other brokers as real processes. It serves `make bench`, and is not
// meant for applications. docs/internals/benchmarking.md describes the method.
//
// A row is one load, and a system is a broker with a client library. A plan says which systems take how many turns in
// which rows. The arena runs the plan: it keeps each broker running from its warm-up to its last turn, and lets the
// systems of a row take turns, so that they can be compared by the ratios of their turns in the same rounds.
//
// Its parts, from the top down:
//
//	report    tables, charts and the sections of the manual
//	features  the cells of the table of features, which take turns with their floors
//	rows      the loads, and the trials that measure one turn of each
//	systems   the brokers and clients that take turns
//	host      a running broker, with its disks and links
//	profiles  Go's profiles of a broker
//	results   the figures of a turn, and their file
//	machine   what the kernel reports, and the probes of pauses and flushes
//	load      the loops that publish and consume, with an adapter for each client library
package bench
