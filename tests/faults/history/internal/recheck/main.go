// Command recheck checks saved histories again, without brokers. Its arguments are the paths of their JSON files.
package main

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
	"github.com/mortarmq/mortarmq/tests/faults/history/internal/plant"
)

func main() {
	status := 0
	for _, path := range os.Args[1:] {
		if err := recheck(path); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", path, err)
			status = 1
		}
	}
	os.Exit(status)
}

func recheck(path string) error {
	h, err := load(path)
	if err != nil {
		return err
	}
	violations, excuses := check.Explain(h)
	fmt.Printf("%s\n  excused: %s\n", path, excuses)
	if len(violations) == 0 {
		var counts plant.Counts
		counts, violations = plant.Run(h, check.Check)
		fmt.Printf("  planted: %s\n", counts)
	}
	for _, v := range violations {
		fmt.Printf("  - %s\n", v)
	}
	if len(violations) > 0 {
		return fmt.Errorf("%d violations", len(violations))
	}
	return nil
}

func load(path string) (*check.History, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var file struct{ History check.History }
	if err := json.Unmarshal(text, &file); err != nil {
		return nil, err
	}
	producers := map[string]*check.Producer{} // the checker tells them apart by their addresses
	for _, m := range file.History.Messages {
		if m.Producer == nil {
			return nil, fmt.Errorf("message %s has no producer", m.ID())
		}
		if producers[m.Producer.Name] == nil {
			producers[m.Producer.Name] = m.Producer
		}
		m.Producer = producers[m.Producer.Name]
	}
	return &file.History, nil
}
