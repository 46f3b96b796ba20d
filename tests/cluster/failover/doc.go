// Package failover tests that applications follow a new leader as soon as it is elected, and stay with one that is only
// slow. Every client runs in a process of its own, with its defaults.
package failover
