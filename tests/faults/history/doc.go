// Package history runs real brokers and clients under seeded faults, records what every client was told and what every
// handler saw, and has package check hold that against the log. docs/internals/testing.md says how to run and
// extend it.
//
// This package serves MortarMQ's own tests and is not meant for applications.
//
// A seed becomes a Plan (plan.go, traffic.go), drawn from the tables in drivers.go, faults.go, changes.go and
// operations.go. A run starts a deployment, and a driver process for each
// producer and worker. Drivers only translate a line protocol into calls of their client library: every decision is
// made and recorded here, on one clock.
//
// A seed reproduces the plan, not the interleaving, so a failure may take several replays.
package history
