// Package restore tests interrupted restores against real broker processes.
package restore
