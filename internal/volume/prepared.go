package volume

import "os"

// Prepared returns how many shards it takes to use every shard directory in dir. That is 1 if dir cannot be read.
func Prepared(dir string) int {
	n := 1
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if shard, ok := ParseDir(e.Name()); ok {
			n = max(n, shard+1)
		}
	}
	return n
}
