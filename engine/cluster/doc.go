// Package cluster runs a broker as one node of a cluster. A Node applies the decisions of the replication state machine
// (package replica) to an engine: it fences the logs, makes them lead or follow, catches them up, and reopens the
// engine after it has led. The rounds themselves are replicated by the shards (package shard).
//
// Start with node.go, which has the control loop. lead.go starts and ends leadership, ingress.go passes requests to the
// engine or refers them to the leader, and catchup.go and source.go are the two ends of a catch-up.
//
// This package is part of the broker and is not meant for applications, which use package client.
package cluster
