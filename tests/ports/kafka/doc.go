// Package kafka runs stock Kafka clients against mortard processes. It is a module of its own, so that programs that import the Go client
// do not inherit the dependencies of all those clients.
package kafka
