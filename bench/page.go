package bench

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// pageSection is a generated part of a page. It lies between "<!-- begin NAME -->" and "<!-- end NAME -->".
type pageSection struct {
	name   string
	render func(env *Environment, list []*group) string
}

// featureSections are those of the page about features, which is told from the main page by its second section.
var featureSections = []pageSection{
	{"machine", machineSection},
	{"features", func(_ *Environment, list []*group) string { return measuredGoals(list, featureGoals()).markdown() }},
}

// pageSections are those of the main performance page.
var pageSections = []pageSection{
	{"machine", machineSection},
	{"batches", figureSection(batchFigures)},
	{"delivery", figureSection(deliveryFigures)},
	{"reader", figureSection(readerFigures)},
	{"throughput", figureSection(throughputFigures)},
	{"latency", figureSection(latencyFigures)},
	{"cluster", figureSection(clusterFigures)},
	{"tail", func(_ *Environment, list []*group) string { return measuredGoals(list, tailGoals()).markdown() }},
	{"goals", func(_ *Environment, list []*group) string { return measuredGoals(list, dataPathGoals()).markdown() }},
	{"losses", func(_ *Environment, list []*group) string { return lossSheet(list).markdown() }},
	{"missed", func(_ *Environment, list []*group) string { return missedSheet(list).markdown() }},
}

func figureSection(figures []figure) func(*Environment, []*group) string {
	return func(_ *Environment, list []*group) string { return figureSheet(list, figures).markdown() }
}

// UpdatePage rewrites the generated sections of the Markdown page at path, and the main page's chart NAME-latency.svg, from one run.
// It changes nothing if the page lacks a section's markers.
func UpdatePage(path string, env *Environment, samples []Sample) error {
	if len(samples) == 0 {
		return errors.New("the run has no results")
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	page, list := string(data), groups(samples)
	sections, aboutFeatures := pageSections, strings.Contains(page, "<!-- begin features -->")
	if aboutFeatures {
		sections = featureSections
	}
	for _, s := range sections {
		begin, end := "<!-- begin "+s.name+" -->", "<!-- end "+s.name+" -->"
		before, rest, _ := strings.Cut(page, begin)
		_, after, ok := strings.Cut(rest, end)
		if !ok {
			return fmt.Errorf("%s has no section %q: add the lines %s and %s", path, s.name, begin, end)
		}
		page = before + begin + "\n" + s.render(env, list) + "\n" + end + after
	}
	if !aboutFeatures {
		chart := strings.TrimSuffix(path, filepath.Ext(path)) + "-latency.svg"
		if err := os.WriteFile(chart, []byte(latencyChart(list)), 0o644); err != nil {
			return err
		}
	}
	return os.WriteFile(path, []byte(page), 0o644)
}

var (
	// localPaths matches the program and the flags of a command line that only apply to the machine it ran on.
	localPaths = regexp.MustCompile(`^\S+| --?(mortard|dir|out|cache)[ =]\S+`)
	// versionNumber finds the number in a peer's description, which starts with its name and the output of its --version.
	versionNumber = regexp.MustCompile(`\d+(\.\d+)+`)
)

func machineSection(env *Environment, list []*group) string {
	var b strings.Builder
	fileSystem, _, _ := strings.Cut(env.FileSystem, " ")
	fmt.Fprintf(&b, "Commit `%s`, measured on %s: %d CPUs (%s), %.0f GiB of memory, %s, Linux %s, %s.\n", env.Commit,
		env.Time.Format(time.DateOnly), env.CPUs, env.CPU, float64(env.MemoryMiB)/1024, fileSystem, env.Kernel, env.Go)
	var peers []string
	for _, p := range env.Peers {
		if name, about, _ := strings.Cut(p, ": "); isPeer(name) {
			peers = append(peers, strings.TrimSpace(name+" "+versionNumber.FindString(about)))
		}
	}
	if len(peers) > 0 {
		fmt.Fprintf(&b, "Other brokers: %s.\n", strings.Join(peers, ", "))
	}
	fmt.Fprintf(&b, "\n```text\nmake bench ARGS='%s'\n```\n\n", strings.TrimSpace(localPaths.ReplaceAllString(env.Command, "")))
	if limits := machineSheet(list); len(limits.rows) > 0 {
		b.WriteString(limits.markdown())
	}
	return strings.TrimRight(b.String(), "\n") + "\n"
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
