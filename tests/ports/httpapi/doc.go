// Package httpapi tests the HTTP API and the web console against real brokers.
package httpapi
