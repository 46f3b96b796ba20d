package imports

import (
	"slices"
	"strings"
	"testing"
)

func TestImports_OnlyTheControllerLinksEtcd(t *testing.T) {
	imports := map[string][]string{}
	for _, p := range list(t) {
		imports[p.ImportPath] = p.Imports
	}
	links := map[string]bool{}
	var linksEtcd func(path string) bool
	linksEtcd = func(path string) bool {
		if _, known := links[path]; !known {
			links[path] = strings.HasPrefix(path, "go.etcd.io/") || slices.ContainsFunc(imports[path], linksEtcd)
		}
		return links[path]
	}
	for path := range imports {
		name := strings.TrimPrefix(path, module)
		if want := name == "cmd/mortarctl" || name == "cmd/mortarctl/internal/control/etcdstore"; linksEtcd(path) != want {
			t.Errorf("%s links etcd: %v, want %v", name, !want, want)
		}
	}
	for _, name := range []string{"cmd/mortard", "cmd/mortarmq", "client", "cmd/mortarctl"} {
		if len(imports[module+name]) == 0 {
			t.Errorf("%s was not checked", name)
		}
	}
}
