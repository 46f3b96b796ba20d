// Package transport tests the path between clients and real broker processes: TCP, TLS and WebSocket connections that break, addresses that
// are forwarded or load-balanced, and the JavaScript package.
package transport
