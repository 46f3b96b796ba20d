// Package contexts stores the command line's named connection settings.
package contexts

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gofrs/flock"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/dirsync"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// Context says how to reach one broker or cluster. It refers to secrets by file name and holds none.
type Context struct {
	Name      string `json:"name"`
	Server    string `json:"server"`
	Admin     string `json:"admin,omitempty"`
	TokenFile string `json:"token_file,omitempty"`
	TLS       bool   `json:"tls,omitempty"`
	TLSCA     string `json:"tls_ca,omitempty"`
	TLSCert   string `json:"tls_cert,omitempty"`
	TLSKey    string `json:"tls_key,omitempty"`
}

// File is the contents of the contexts file.
type File struct {
	Current  string    `json:"current,omitempty"`
	Contexts []Context `json:"contexts"`
}

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// Validate checks the context without opening the files that it names.
func (c *Context) Validate() error {
	switch {
	case !validName.MatchString(c.Name):
		return fmt.Errorf("context name %.80q is invalid: use 1 to 64 letters, digits, '.', '_' and '-', starting with a letter or digit", c.Name)
	case c.Server == "":
		return fmt.Errorf("context %q has no server", c.Name)
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return fmt.Errorf("context %q needs both a TLS certificate and its key, or neither", c.Name)
	}
	for addr := range strings.SplitSeq(c.Server, ",") {
		if _, err := client.CompleteAddr(strings.TrimSpace(addr), client.DefaultPort); err != nil {
			return fmt.Errorf("context %q: server: %w", c.Name, err)
		}
	}
	return nil
}

// NamesServers reports whether every address in a comma-separated list is one of the context's servers. It compares names, not what
// they resolve to.
func (c *Context) NamesServers(list string) bool { return includes(c.Server, list, client.DefaultPort) }

// NamesAdmins is NamesServers for admin addresses. One that the context names with https:// matches only with https://.
func (c *Context) NamesAdmins(list, defaultPort string) bool {
	const secure = "https://"
	return (strings.Contains(list, secure) || !strings.Contains(c.Admin, secure)) && includes(c.Admin, list, defaultPort)
}

func includes(all, some, defaultPort string) bool {
	known, wanted := addresses(all, defaultPort), addresses(some, defaultPort)
	return !slices.ContainsFunc(wanted, func(addr string) bool { return addr == "" || !slices.Contains(known, addr) })
}

// addresses returns each address of a list as host:port in lower case, or "" if it is invalid.
func addresses(list, defaultPort string) (out []string) {
	for addr := range strings.SplitSeq(strings.ToLower(list), ",") {
		addr = strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(addr), "http://"), "https://")
		full, err := client.CompleteAddr(strings.TrimSuffix(addr, "/"), defaultPort)
		if err != nil || addr == "" {
			full = ""
		}
		out = append(out, full)
	}
	return out
}

// Path returns the location of the user's contexts file.
func Path() (string, error) {
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("cannot locate the contexts file: %w", err)
	}
	return filepath.Join(dir, "mortarmq", "contexts.json"), nil
}

// Load reads a contexts file. A missing or blank file has no contexts.
func Load(path string) (*File, error) {
	text, err := textio.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return new(File), nil
	}
	if err != nil {
		return nil, err
	}
	f, err := parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; correct or delete the file", path, err)
	}
	return f, nil
}

func parse(text []byte) (*File, error) {
	f := new(File)
	if textio.Blank(text) {
		return f, nil
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err := dec.Decode(f); err != nil {
		return nil, explain(text, err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("line %d: unexpected text after the closing brace", lineAt(text, dec.InputOffset()))
	}
	seen := make(map[string]bool)
	for _, c := range f.Contexts {
		if err := c.Validate(); err != nil {
			return nil, err
		}
		if seen[c.Name] {
			return nil, fmt.Errorf("context %q is defined twice", c.Name)
		}
		seen[c.Name] = true
	}
	return f, nil
}

// explain rewrites a JSON error for someone who has edited the file.
func explain(text []byte, err error) error {
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	switch {
	case errors.As(err, &syntax):
		return fmt.Errorf("line %d: invalid JSON: %w", lineAt(text, syntax.Offset), err)
	case errors.As(err, &kind) && kind.Field == "":
		return fmt.Errorf("expected a JSON object, found a JSON %s", kind.Value)
	case errors.As(err, &kind):
		return fmt.Errorf("line %d: %s cannot be a JSON %s", lineAt(text, kind.Offset), kind.Field, kind.Value)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the JSON is incomplete")
	}
	return errors.New(strings.TrimPrefix(err.Error(), "json: "))
}

func lineAt(text []byte, offset int64) int {
	return 1 + bytes.Count(text[:min(int(offset), len(text))], []byte("\n"))
}

// Find returns the named context, or nil.
func (f *File) Find(name string) *Context {
	if i := slices.IndexFunc(f.Contexts, func(c Context) bool { return c.Name == name }); i >= 0 {
		return &f.Contexts[i]
	}
	return nil
}

// SharingToken returns the contexts that send c's token file with c's TLS settings, including c.
func (f *File) SharingToken(c *Context) []Context {
	return slices.DeleteFunc(slices.Clone(f.Contexts), func(o Context) bool {
		return o.TokenFile != c.TokenFile || o.TLS != c.TLS || o.TLSCA != c.TLSCA
	})
}

// Put adds or replaces a context.
func (f *File) Put(c Context) {
	if old := f.Find(c.Name); old != nil {
		*old = c
		return
	}
	f.Contexts = append(f.Contexts, c)
}

// Remove deletes a context, and deselects it if it is the current one.
func (f *File) Remove(name string) {
	f.Contexts = slices.DeleteFunc(f.Contexts, func(c Context) bool { return c.Name == name })
	if f.Current == name {
		f.Current = ""
	}
}

// Lock excludes other processes that change the contexts file at path. Readers need no lock.
func Lock(path string) (unlock func(), err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	lock := flock.New(path + ".lock")
	if err := lock.Lock(); err != nil {
		return nil, err
	}
	return func() { _ = lock.Close() }, nil
}

// Save replaces the file atomically with one that only its owner can read. It follows a symbolic link.
func (f *File) Save(path string) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	text, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	err = dirsync.Replacement{Path: path, TempPattern: ".contexts-*"}.Write(append(text, '\n'))
	if errors.Is(err, dirsync.ErrNotFlushed) { // a home directory may be on a file system that cannot
		return nil
	}
	return err
}

// Resolve returns the location of a file that is named in the contexts file at path. Relative names start in that file's directory.
func Resolve(path, name string) string {
	if rest, ok := strings.CutPrefix(name, "~/"); ok {
		if home, err := os.UserHomeDir(); err == nil {
			return filepath.Join(home, rest)
		}
	}
	if name == "" || filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(filepath.Dir(path), name)
}
