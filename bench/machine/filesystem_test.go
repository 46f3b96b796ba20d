package machine

import (
	"testing"
	"testing/fstest"
)

func TestMount_NamesJournalAndDiscard(t *testing.T) {
	root := fstest.MapFS{
		"proc/mounts": {Data: []byte("/dev/root / ext4 rw,discard 0 0\n" +
			"/dev/mapper/data /data ext4 rw,nodiscard 0 0\n" +
			"/dev/sdb /data/fast xfs rw,noquota 0 0\n" +
			"/dev/sdc /pool btrfs rw,discard=async 0 0\n" +
			"overlay /image overlay rw 0 0\n")},
		"sys/fs/ext4/sda/journal_task":  {Data: []byte("<none>\n")},
		"sys/fs/ext4/dm-0/journal_task": {Data: []byte("412\n")},
	}
	for _, tt := range []struct{ path, device, want string }{
		{"/database", "sda", "no journal, discard"},
		{"/data", "dm-0", "journal, no discard"},
		{"/data", "", "journal unknown, no discard"},
		{"/data/fast/run", "sdb", "journal, no discard"},
		{"/pool", "", "discard"},
		{"/image/tmp", "", "journal and discard unknown"},
	} {
		if got := findMount(root, tt.path).traits(root, tt.device); got != tt.want {
			t.Errorf("%s on %q: got %q, want %q", tt.path, tt.device, got, tt.want)
		}
	}
}
