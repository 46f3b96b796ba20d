package backup

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestTake_CopiesWhatIsNewAndDropsWhatRetentionRemoved(t *testing.T) {
	dir, b := t.TempDir(), newFakeBroker(0)
	b.valueLen = smallFileBytes / 2
	for _, step := range []struct {
		first, next uint64
		copied      int64 // records
		files       string
	}{
		{1, 4, 3, "1-4.rec"},
		{1, 4, 0, "1-4.rec"},
		{1, 5, 1, "1-4.rec 4-5.rec"},
		{3, 6, 1, "1-4.rec 4-6.rec"}, // the small last file is merged
		{4, 6, 0, "4-6.rec"},
		{8, 9, 1, "8-9.rec"},
		{9, 9, 0, ""},
	} {
		b.first, b.next = step.first, step.next
		copied := take(t, dir, b).Copied / int64(b.valueLen)
		if files := recordFiles(t, dir); copied != step.copied || files != step.files || b.open != 0 {
			t.Fatalf("%+v: copied %d records into %q and left %d cuts open", step, copied, files, b.open)
		}
	}
	if snapshots, _ := os.ReadDir(filepath.Join(dir, stateDir)); len(snapshots) != 3 {
		t.Errorf("%d snapshots remain, want 3", len(snapshots))
	}
}

func TestTake_InterruptedAtAnyRequestKeepsThePreviousBackup(t *testing.T) {
	broken := errors.New("connection lost")
	for _, previous := range []bool{false, true} {
		for at := 0; ; at++ {
			dir, b := t.TempDir(), newFakeBroker(2)
			if previous {
				take(t, dir, b)
			}
			b.first, b.next = 2, 5
			left := at
			b.intercept = func(_ protocol.Backup, result []byte) ([]byte, error) {
				if left--; left < 0 {
					return nil, broken
				}
				return result, nil
			}
			if _, err := Take(t.Context(), dir, b, Options{}); err == nil {
				break
			} else if !errors.Is(err, broken) {
				t.Fatal(err)
			}
			if err := verify(t, dir); (previous && err != nil) || (!previous && !errors.Is(err, ErrIncomplete)) {
				t.Fatalf("previous backup %v, interrupted at request %d: %v", previous, at, err)
			}
			b.intercept = nil
			if n := take(t, dir, b).Messages(); n != 3 {
				t.Fatalf("the next run has %d messages, want 3", n)
			}
		}
	}
}

func TestTake_ContinuesWithANewCut(t *testing.T) {
	for _, code := range []protocol.ErrorCode{protocol.CodeBackupCutGone, protocol.CodeBackupDataGone} {
		b := newFakeBroker(4)
		var read []uint64
		b.intercept = func(request protocol.Backup, result []byte) ([]byte, error) {
			if request.Action == protocol.BackupRecords {
				if read = append(read, request.Position); len(read) == 3 {
					b.next++
					return nil, code
				}
			}
			return result, nil
		}
		if n := take(t, t.TempDir(), b).Messages(); n != 5 || !slices.Equal(read, []uint64{1, 2, 3, 3, 4, 5}) {
			t.Errorf("after %s: %d messages, read as %v", code.Name(), n, read)
		}
	}
}

func TestTake_FinalFencesOnlyAfterAFirstPass(t *testing.T) {
	dir, b := t.TempDir(), newFakeBroker(3)
	b.intercept = func(request protocol.Backup, result []byte) ([]byte, error) {
		if request.Action == protocol.BackupFence {
			check(t, verify(t, dir))
			b.next += 2
		}
		return result, nil
	}
	result, err := Take(t.Context(), dir, b, Options{Final: true})
	check(t, errors.Join(err, verify(t, dir)))
	if !result.Final || result.Messages() != 5 {
		t.Errorf("final %v with %d messages, want true with 5", result.Final, result.Messages())
	}
}

func TestTake_RefusesASourceThatDoesNotContinueTheBackup(t *testing.T) {
	for name, change := range map[string]func(*fakeBroker){
		"another cluster":       func(b *fakeBroker) { b.cluster = strings.Repeat("cd", 16) },
		"rolled back":           func(b *fakeBroker) { b.next-- },
		"rolled back and grown": func(b *fakeBroker) { b.history, b.next = 1, 9 },
	} {
		dir, b := t.TempDir(), newFakeBroker(3)
		take(t, dir, b)
		change(b)
		if _, err := Take(t.Context(), dir, b, Options{Final: true}); !errors.Is(err, ErrOtherSource) || b.fenced {
			t.Errorf("%s: %v; fenced: %v", name, err, b.fenced)
		}
		check(t, verify(t, dir))
	}
}

func TestTake_DropsAPartitionOnlyIfItsTopicWasDeleted(t *testing.T) {
	for name, c := range map[string]struct {
		lastTopic uint16
		topics    []Topic
		want      error
	}{
		"deleted":                {1, nil, nil},
		"deleted, id reused":     {1, []Topic{{1, 9, "other"}}, nil},
		"never created":          {0, nil, ErrOtherSource},
		"still empty":            {1, []Topic{{1, 5, "orders"}}, ErrOtherSource},
		"another broker's topic": {1, []Topic{{1, 5, "other"}}, ErrOtherSource},
		"earlier use of the id":  {1, []Topic{{1, 0, "other"}}, ErrOtherSource},
	} {
		dir, b := t.TempDir(), newFakeBroker(3)
		b.cluster = strings.Repeat("00", 16) // as at feature level 1
		b.describe = func(m *Manifest) { m.Partitions[0].Incarnation = 5 }
		take(t, dir, b)
		b.describe = func(m *Manifest) { m.LastTopic, m.Topics, m.Partitions = c.lastTopic, c.topics, nil }
		if _, err := Take(t.Context(), dir, b, Options{}); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		check(t, verify(t, dir))
		if _, err := os.Stat(filepath.Join(dir, "topics/1-5/0/1-4.rec")); (err == nil) != (c.want != nil) {
			t.Errorf("%s: looking for the messages: %v", name, err)
		}
	}
}

func TestTake_RefusesInvalidResponses(t *testing.T) {
	b := newFakeBroker(3)
	for name, c := range map[string]struct {
		action protocol.BackupAction
		change func([]byte) []byte
	}{
		"huge description":  {protocol.BackupBegin, func([]byte) []byte { return (&protocol.BackupCut{DescriptionLen: 1 << 31}).Append(nil) }},
		"no progress":       {protocol.BackupState, func([]byte) []byte { return nil }},
		"too long":          {protocol.BackupState, func(r []byte) []byte { return append(r, ' ') }},
		"path as checksum":  {protocol.BackupState, func(r []byte) []byte { return bytes.Replace(r, []byte(BlobOf(nil).SHA256[:6]), []byte("../../"), 1) }},
		"wrong snapshot":    {protocol.BackupState, func(r []byte) []byte { return bytes.Replace(r, []byte{0, 4}, []byte{0, 5}, 1) }},
		"no records":        {protocol.BackupRecords, func([]byte) []byte { return nil }},
		"truncated record":  {protocol.BackupRecords, func(r []byte) []byte { return r[:len(r)-1] }},
		"flipped bit":       {protocol.BackupRecords, func(r []byte) []byte { r[recordHeaderLen] ^= 1; return r }},
		"repeated record":   {protocol.BackupRecords, func([]byte) []byte { return b.record(1) }},
		"gap":               {protocol.BackupRecords, func([]byte) []byte { return b.record(2) }},
		"records after cut": {protocol.BackupRecords, func([]byte) []byte { return slices.Concat(b.record(1), b.record(2), b.record(3), b.record(4)) }},
	} {
		b.intercept = func(request protocol.Backup, result []byte) ([]byte, error) {
			if request.Action == c.action {
				return c.change(result), nil
			}
			return result, nil
		}
		dir := t.TempDir()
		if _, err := Take(t.Context(), dir, b, Options{}); err == nil || !strings.Contains(err.Error(), "invalid response") {
			t.Errorf("%s: %v", name, err)
		}
		if err := verify(t, dir); !errors.Is(err, ErrIncomplete) {
			t.Errorf("%s: verifying: %v", name, err)
		}
	}
}

func TestTake_LeavesOtherFilesAlone(t *testing.T) {
	dir, b := t.TempDir(), newFakeBroker(1)
	check(t, os.WriteFile(filepath.Join(dir, manifestName), []byte("mine"), 0o600))
	if _, err := Take(t.Context(), dir, b, Options{}); !errors.Is(err, ErrNotBackup) {
		t.Errorf("a directory with other files: %v", err)
	}

	dir = t.TempDir()
	take(t, dir, b)
	note := filepath.Join(dir, topicsDir, "note.txt")
	check(t, os.WriteFile(note, nil, 0o600))
	b.intercept = func(_ protocol.Backup, result []byte) ([]byte, error) {
		if _, err := Take(t.Context(), dir, newFakeBroker(1), Options{}); err == nil || !strings.Contains(err.Error(), "another backup") {
			t.Errorf("a concurrent run: %v", err)
		}
		return result, nil
	}
	take(t, dir, b)
	_, err := os.Stat(note)
	check(t, err)
}
