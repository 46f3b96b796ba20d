// Package memory tests real brokers under a memory limit, with crowds of clients on every listener.
package memory
