package results

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

// Environment is what a figure means nothing without.
type Environment struct {
	Time       time.Time
	Commit     string
	Mortard    string // mortard --version
	Go         string
	Kernel     string
	CPU        string
	CPUs       int
	MemoryMiB  int
	FileSystem string
	Command    string
	Peers      []string `json:",omitempty"` // name: version, setting
	Java       string   `json:",omitempty"`
	// Skipped are the selected systems and rows that cannot run, as "name: reason".
	Skipped []string `json:",omitempty"`

	// Repeated says that this is the less favorable of two runs.
	Repeated bool `json:"-"`
}

// String is the heading of a report.
func (e *Environment) String() string {
	text := fmt.Sprintf("%s  commit %s  %s\n%s, %d CPUs (%s), %d MiB, Linux %s, %s\n%s",
		e.Time.Format(time.RFC3339), e.Commit, e.Mortard, e.Go, e.CPUs, e.CPU, e.MemoryMiB, e.Kernel, e.FileSystem, e.Command)
	lines := append([]string{text}, e.Peers...)
	if e.Java != "" {
		lines = append(lines, e.Java)
	}
	for _, reason := range e.Skipped {
		lines = append(lines, "not measured: "+reason)
	}
	return strings.Join(lines, "\n")
}

// WriteJSONLines writes the environment and then every sample, one JSON object per line.
func WriteJSONLines(w io.Writer, env *Environment, samples []Sample) error {
	enc := json.NewEncoder(w)
	if err := enc.Encode(map[string]any{"Environment": env}); err != nil {
		return err
	}
	for i := range samples {
		if err := enc.Encode(&samples[i]); err != nil {
			return err
		}
	}
	return nil
}

// ReadJSONLines reads what WriteJSONLines wrote.
func ReadJSONLines(r io.Reader) (*Environment, []Sample, error) {
	dec := json.NewDecoder(r)
	var header struct{ Environment *Environment }
	if err := dec.Decode(&header); err != nil {
		return nil, nil, fmt.Errorf("line 1: %w", err)
	}
	if header.Environment == nil {
		return nil, nil, errors.New("line 1 has no Environment: use the results.jsonl of a run")
	}
	var samples []Sample
	for {
		var s Sample
		switch err := dec.Decode(&s); {
		case errors.Is(err, io.EOF):
			return header.Environment, samples, nil
		case err != nil:
			return nil, nil, fmt.Errorf("line %d: %w", len(samples)+2, err)
		case s.Row == "":
			return nil, nil, fmt.Errorf("line %d is not a sample: use the results.jsonl of a single run", len(samples)+2)
		}
		samples = append(samples, s)
	}
}
