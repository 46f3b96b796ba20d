package doctor

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/volume"
)

// checkShardDirectories reports shard directories that a broker would refuse, and nothing if there are none.
func checkShardDirectories(dir string) []Finding {
	const check = "shard_directories"
	set, err := volume.Read(volume.OS{}, dir, 0)
	if err != nil {
		return []Finding{{check, Warning, fmt.Sprint(err), "Check the mounts, and run doctor as the broker's user."}}
	}
	_, err = os.Stat(filepath.Join(dir, "replica.mmrs"))
	clustered := !errors.Is(err, os.ErrNotExist)
	if err := set.Check(volume.Policy{Resyncs: clustered}); err != nil {
		return []Finding{{check, Failed, err.Error(), "Correct the mounts before you start the broker."}}
	}
	return nil
}

// checkShardDevices reports the free space of each device that holds shards, other than the data directory's own.
func checkShardDevices(dir string) (found []Finding) {
	seen := map[uint64]bool{}
	for shard := range volume.Prepared(dir) {
		path := volume.Dir(dir, shard)
		var file unix.Stat_t
		var fs unix.Statfs_t
		if unix.Stat(path, &file) != nil || seen[file.Dev] || unix.Statfs(path, &fs) != nil {
			continue
		}
		seen[file.Dev] = true
		if shard > 0 {
			f := judgeSpace(fs.Bavail * uint64(fs.Bsize))
			f.Check, f.Detail = "shard_free_space", f.Detail+" in "+path
			if f.Status == Failed {
				f.Status = Warning // the other shards still accept messages
			}
			found = append(found, f)
		}
	}
	return found
}
