// Package inspect reads any data file offline and reports its contents and its damage. It never writes.
package inspect
