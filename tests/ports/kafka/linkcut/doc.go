// Package linkcut tests that the clients of every protocol find the leader while links between the nodes are cut. It
// belongs to this module because it needs Kafka's Go clients.
package linkcut
