// Package scaleout tests several replica groups with the controller and a real etcd. The tests need the build tag interop, and etcd on PATH.
package scaleout
