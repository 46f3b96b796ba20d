// Package terminal tests the questions that mortarmq asks on a terminal, against a real broker.
package terminal
