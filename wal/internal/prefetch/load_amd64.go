package prefetch

// load asks the CPU to bring b into its second-level cache. It neither waits nor faults.
//
//go:noescape
func load(b []byte)
