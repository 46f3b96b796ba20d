// Package cluster tests clusters of three real mortard processes: leaders that are killed, stopped and cut off, followers that
// are slow, late or come back with an empty disk. Load is what publishes and consumes meanwhile and knows what must hold of it;
// Failover kills the leader again and again under it, and measures how long writes stay away.
//
// This package serves MortarMQ's own tests and is not meant for applications.
//
// No test limits how long the cluster may take: each wait is for a condition, for a minute. What is promised of failovers is for the soak to
// hold them to, on a machine that has nothing else to do (FailoverReport.Slow).
package cluster
