package dirsync

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestReplacement_KeepsTheOldFileAndNoOtherAfterAFailure(t *testing.T) {
	for _, r := range []Replacement{{TempName: "f.tmp", Mode: 0o600}, {TempPattern: ".f-*", SkipFlush: true}} {
		dir := t.TempDir()
		r.Path = filepath.Join(dir, "f")
		if err := errors.Join(r.Write([]byte("the first")), r.Write([]byte("second"))); err != nil {
			t.Fatal(err)
		}
		err := r.Fill(func(temp *os.File) error {
			temp.WriteString("half")
			return io.ErrShortWrite
		})
		content, _ := os.ReadFile(r.Path)
		entries, _ := os.ReadDir(dir)
		info, _ := os.Stat(r.Path)
		if !errors.Is(err, io.ErrShortWrite) || string(content) != "second" || len(entries) != 1 || info.Mode() != 0o600 {
			t.Errorf("%+v: %v, content %q, mode %v, files %v", r, err, content, info.Mode(), entries)
		}
	}
}
