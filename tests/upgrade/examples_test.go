package upgrade

import (
	"os"
	"path/filepath"
	"testing"
)

// Each example is a module of its own. It must compile unchanged with the working tree, and so must its tests.
func TestGoAPI_CompilesTheReleasesExamples(t *testing.T) {
	t.Parallel()
	for _, release := range supported {
		t.Run(release.name, func(t *testing.T) {
			needSource(t, release)
			modules, err := filepath.Glob(filepath.Join(release.source, "examples/*/go.mod"))
			if len(modules) == 0 {
				t.Fatalf("the release has no example: %v", err)
			}
			for _, goMod := range modules {
				dir := t.TempDir()
				check(t, os.CopyFS(dir, os.DirFS(filepath.Dir(goMod))))
				_, err := tool(dir, "go", "mod", "edit", "-replace", module+"="+root)
				check(t, err)
				_, err = tool(dir, "go", "test", "-mod=mod", "-vet=off", "-c", "-o", os.DevNull)
				check(t, err)
			}
		})
	}
}
