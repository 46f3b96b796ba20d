package backup

import (
	"bufio"
	"encoding/json"
	"errors"
	"os"
)

// resumeName is the log of the record files that were completed since the last manifest, one JSON object per line. It lets the next run keep
// them. It is only a hint and is never flushed: every file is verified again, and one that the log has lost is copied again.
const resumeName = "resume.jsonl"

// resumeEntry names one record file and where it came from.
type resumeEntry struct {
	ClusterID string `json:"cluster_id"`
	// Partition has exactly that file, and its range.
	Partition
}

// remember adds a file that has its name to the resume log.
func (d *directory) remember(cluster string, p Partition, f File) error {
	p.First, p.Next, p.Files = f.First, f.Next, []File{f}
	line, err := json.Marshal(resumeEntry{cluster, p})
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	log, err := d.root.OpenFile(resumeName, os.O_WRONLY|os.O_CREATE|os.O_APPEND, fileMode)
	if err != nil {
		return d.writeError(err)
	}
	_, err = log.Write(append([]byte{'\n'}, line...)) // the previous line may be torn
	return d.writeError(errors.Join(err, log.Close()))
}

// remembered returns the valid entries of the resume log, oldest first. It removes a log that it cannot read.
func (d *directory) remembered() (entries []resumeEntry) {
	info, err := d.root.Lstat(resumeName)
	if err != nil {
		return nil
	}
	log, err := d.open(resumeName, min(info.Size(), MaxManifestBytes))
	if err != nil {
		d.forget()
		return nil
	}
	defer log.Close()
	for lines := bufio.NewScanner(log); lines.Scan(); {
		var e resumeEntry
		if json.Unmarshal(lines.Bytes(), &e) == nil && isHex(e.ClusterID, 16) && len(e.Files) == 1 && e.checkFiles() == nil {
			entries = append(entries, e)
		}
	}
	return entries
}

// forget removes the resume log. One that stays is harmless.
func (d *directory) forget() { _ = d.root.Remove(resumeName) }
