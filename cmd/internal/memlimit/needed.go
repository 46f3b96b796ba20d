package memlimit

// Needed returns the memory of the smallest container that holds a heavy load on so many shards, with default settings.
func Needed(shards int) int64 {
	const step = 64 * mib
	for size := int64(step); ; size += step {
		if problem, _ := New(Host{Installed: 2 * size, Cgroup: size}, Settings{}, shards).Warning(); problem == "" {
			return size
		}
	}
}
