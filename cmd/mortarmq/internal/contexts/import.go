package contexts

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/textio"
)

// ReadForImport returns the contexts in a file, with absolute file names. It checks that those files exist.
func ReadForImport(path string) ([]Context, error) {
	text, err := textio.ReadFile(path)
	if err != nil {
		return nil, err
	}
	f, err := parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; expected a contexts.json, as cluster init writes it", path, err)
	}
	if len(f.Contexts) == 0 {
		return nil, fmt.Errorf("%s has no contexts", path)
	}
	for i := range f.Contexts {
		c := &f.Contexts[i]
		for _, name := range []*string{&c.TokenFile, &c.TLSCA, &c.TLSCert, &c.TLSKey} {
			if *name == "" {
				continue
			}
			if *name, err = filepath.Abs(Resolve(path, *name)); err == nil {
				_, err = os.Stat(*name)
			}
			if err != nil {
				return nil, fmt.Errorf("%s: context %q needs a file: %w", path, c.Name, err)
			}
		}
	}
	return f.Contexts, nil
}
