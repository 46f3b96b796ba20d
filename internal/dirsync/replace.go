package dirsync

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Replacement creates or replaces a file atomically and durably, by way of a temporary file in the same directory.
type Replacement struct {
	Path string
	// TempName is the temporary file's name, and Mode its permissions if it is new.
	TempName string
	Mode     fs.FileMode
	// TempPattern replaces both for a file that several processes may write. It is that of os.CreateTemp, so only the
	// owner can read the file.
	TempPattern string
	// SkipFlush is for a file that need not survive a power cut.
	SkipFlush bool
}

// ErrNotFlushed means that a file was replaced, but a power cut may undo that. After other errors it is unchanged.
var ErrNotFlushed = errors.New("cannot flush the directory")

// Write gives the file new content.
func (r Replacement) Write(content []byte) error {
	return r.Fill(func(temp *os.File) error {
		_, err := temp.Write(content)
		return err
	})
}

// Fill replaces the file with the temporary one that fill has written. After an error it removes the latter.
func (r Replacement) Fill(fill func(temp *os.File) error) error {
	temp, err := r.createTemp()
	if err != nil {
		return err
	}
	err = fill(temp)
	if err == nil && !r.SkipFlush {
		err = temp.Sync()
	}
	err = errors.Join(err, temp.Close())
	if err == nil {
		err = os.Rename(temp.Name(), r.Path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp.Name()))
	}
	if r.SkipFlush {
		return nil
	}
	if err := Sync(filepath.Dir(r.Path)); err != nil {
		return fmt.Errorf("%w: %w", ErrNotFlushed, err)
	}
	return nil
}

func (r Replacement) createTemp() (*os.File, error) {
	dir := filepath.Dir(r.Path)
	if r.TempPattern != "" {
		return os.CreateTemp(dir, r.TempPattern)
	}
	return os.OpenFile(filepath.Join(dir, r.TempName), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, r.Mode)
}
