//go:build !amd64

package prefetch

// load does nothing, because prefetching has been measured only on amd64.
func load([]byte) {}
