package doctor

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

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
