package bench

import (
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"text/template"
	"time"
)

//go:embed perf.md.tmpl perf-deployed.md.tmpl
var pageFiles embed.FS

var wholePages = template.Must(template.ParseFS(pageFiles, "*"))

// pageSection is a generated part of a page. It lies between "<!-- begin NAME -->" and "<!-- end NAME -->".
type pageSection struct{ name, text string }

// UpdatePage regenerates a Markdown page from one run. It writes all of perf.md and perf-deployed.md, and only the
// marked sections of README.md and of the page about features. It changes nothing if the run or the page lacks
// something.
func UpdatePage(path string, env *Environment, samples []Sample) error {
	if len(samples) == 0 {
		return errors.New("the run has no results")
	}
	list, name := groups(samples), filepath.Base(path)
	whole := wholePages.Lookup(name + ".tmpl")
	if whole == nil && name != "README.md" {
		return replaceSections(path, pageSection{"machine", machineSection(env)},
			pageSection{"features", featureSheet(list).markdown()})
	}
	c := &comparison{env: env, list: list}
	needed := largeRow
	if name == "perf-deployed.md" {
		needed = steadyRow
	}
	if err := c.check(needed); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if name == "README.md" {
		return replaceSections(path, pageSection{"performance", c.readme()})
	}
	var page strings.Builder
	if err := whole.Execute(&page, c); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(page.String()), 0o644)
}

func replaceSections(path string, sections ...pageSection) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	page := string(data)
	for _, s := range sections {
		begin, end := "<!-- begin "+s.name+" -->", "<!-- end "+s.name+" -->"
		before, rest, _ := strings.Cut(page, begin)
		_, after, ok := strings.Cut(rest, end)
		if !ok {
			return fmt.Errorf("%s has no section %q: add the lines %s and %s", path, s.name, begin, end)
		}
		page = before + begin + "\n" + s.text + "\n" + end + after
	}
	return os.WriteFile(path, []byte(page), 0o644)
}

var (
	// localPaths matches the program and the flags of a command line that only apply to the machine it ran on.
	localPaths  = regexp.MustCompile(`^\S+| --?(mortard|model|dir|out|cache)[ =]\S+`)
	releasePath = regexp.MustCompile(`(--?release[ =])\S+`)
	// versionNumber finds the number in a peer's description, which starts with its name and the output of its --version.
	versionNumber = regexp.MustCompile(`\d+(\.\d+)+`)
)

func machineSection(env *Environment) string {
	var b strings.Builder
	fileSystem, _, _ := strings.Cut(env.FileSystem, " ")
	fmt.Fprintf(&b, "Commit `%s`, measured on %s: %d CPUs (%s), %.0f GiB of memory, %s, Linux %s, %s.\n", env.Commit,
		env.Time.Format(time.DateOnly), env.CPUs, env.CPU, float64(env.MemoryMiB)/1024, fileSystem, env.Kernel, env.Go)
	var peers []string
	for _, p := range env.Peers {
		if name, about, _ := strings.Cut(p, ": "); isPeer(name) {
			product, _, _ := strings.Cut(name, "-")
			peer := strings.TrimSpace(product + " " + versionNumber.FindString(about))
			if !slices.Contains(peers, peer) {
				peers = append(peers, peer)
			}
		}
	}
	if env.Java != "" {
		peers = append(peers, "Java "+versionNumber.FindString(env.Java))
	}
	if len(peers) > 0 {
		fmt.Fprintf(&b, "Other software: %s.\n", strings.Join(peers, ", "))
	}
	command := "make bench"
	if args := strings.TrimSpace(localPaths.ReplaceAllString(env.Command, "")); args != "" {
		command += " ARGS='" + releasePath.ReplaceAllString(args, "${1}EARLIER_MORTARD") + "'"
	}
	fmt.Fprintf(&b, "\n```text\n%s\n```\n", command)
	return b.String()
}

func (s sheet) markdown() string {
	if len(s.rows) == 0 {
		return "None in this run.\n"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |\n%s|\n", strings.Join(s.columns, " | "), strings.Repeat("|---", len(s.columns)))
	for _, row := range s.rows {
		fmt.Fprintf(&b, "| %s |\n", strings.Join(row, " | "))
	}
	return b.String()
}
