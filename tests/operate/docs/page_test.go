package docs

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

var repo = os.DirFS(root)

// page is a Markdown file, split into fenced code blocks and the rest.
type page struct {
	text    string
	prose   string
	anchors []string
	blocks  []block
}

// block is a fenced code block. The opening fence has the form ```lang or ```lang arg.
type block struct {
	section   string // anchor of the preceding heading
	line      int
	lang, arg string
	code      string
}

var (
	heading     = regexp.MustCompile(`^#{1,6} (.+)`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
)

func parsePage(text string) page {
	p := page{text: text}
	var prose strings.Builder
	var open *block
	var section string
	repeats := map[string]int{}
	for i, line := range slices.Collect(strings.Lines(text)) {
		info, fence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case fence && open == nil:
			lang, arg, _ := strings.Cut(info, " ")
			p.blocks = append(p.blocks, block{section: section, line: i + 1, lang: lang, arg: arg})
			open = &p.blocks[len(p.blocks)-1]
		case fence:
			open = nil
		case open != nil:
			open.code += line
		default:
			prose.WriteString(line)
			if m := heading.FindStringSubmatch(line); m != nil {
				section = strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
				if repeats[section]++; repeats[section] > 1 {
					section = fmt.Sprintf("%s-%d", section, repeats[section]-1)
				}
				p.anchors = append(p.anchors, section)
			}
		}
	}
	p.prose = prose.String()
	return p
}

// readFiles returns the contents of the wanted files under dir, by path from the repository's root. It skips hidden directories, build output and the
// data of `make run`.
func readFiles(t *testing.T, dir string, wanted func(name string) bool) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(repo, dir, func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != dir && (d.Name()[0] == '.' || d.Name() == "node_modules" || name == "bin" || name == "data"):
			return fs.SkipDir
		case d.IsDir() || !wanted(name):
			return nil
		}
		content, err := fs.ReadFile(repo, name)
		files[name] = string(content)
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("read %d files under %s: %v", len(files), dir, err)
	}
	return files
}

// manual returns the README, the changelog and the pages under docs.
func manual(t *testing.T) map[string]page {
	t.Helper()
	markdown := func(name string) bool { return path.Ext(name) == ".md" }
	files := readFiles(t, "docs", markdown)
	maps.Copy(files, readFiles(t, "README.md", markdown))
	maps.Copy(files, readFiles(t, "CHANGELOG.md", markdown))
	maps.Copy(files, readFiles(t, "CONTRIBUTING.md", markdown))
	maps.Copy(files, readFiles(t, "SECURITY.md", markdown))
	pages := map[string]page{}
	for name, text := range files {
		pages[name] = parsePage(text)
	}
	return pages
}

func TestParsePage_SeparatesHeadingsFromCode(t *testing.T) {
	p := parsePage("# A `b`, c-d\n```sh norun\n# comment\n```\n## Again\n## Again\n")
	if want := []string{"a-b-c-d", "again", "again-1"}; !slices.Equal(p.anchors, want) {
		t.Errorf("anchors = %q, want %q", p.anchors, want)
	}
	if want := []block{{"a-b-c-d", 2, "sh", "norun", "# comment\n"}}; !reflect.DeepEqual(p.blocks, want) {
		t.Errorf("blocks = %+v, want %+v", p.blocks, want)
	}
}
