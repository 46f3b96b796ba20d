// Package waltest holds helpers for the tests of the storage packages.
package waltest
