// Package control tests parts of the controller against real broker and etcd processes.
package control
