// Package smoke has the process tests of `make test`: a short one for each of the broker's main jobs. They are one
// binary, and need only the README's prerequisites. The other packages under tests test the same jobs in depth.
package smoke
