// Package restore tests "mortarmq restore" with real processes: from backups of running brokers into standalone brokers and clusters.
package restore
