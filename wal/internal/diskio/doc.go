// Package diskio defines the disk as the storage packages use it, and builds blocking I/O and crash-safe two-slot files
// on it.
package diskio
