// Package rocketmq tests the RocketMQ listener of real brokers, through the generated gRPC stubs. The tests behind the
// build tag interop use Apache's clients instead.
package rocketmq
