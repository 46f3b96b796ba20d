package main

import (
	"fmt"
	"io/fs"
	"regexp"
	"time"
)

// budgetPage has a table row for each stage, which begins with its name and ends with its budget in CPU minutes.
const budgetPage = "docs/internals/ci.md"

var budgetRow = regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\|.*\\| ([0-9]+(?:\\.[0-9]+)?) \\|\r?$")

func loadBudgets(tree fs.FS) (map[string]time.Duration, error) {
	text, err := fs.ReadFile(tree, budgetPage)
	if err != nil {
		return nil, err
	}
	budgets := map[string]time.Duration{}
	for _, row := range budgetRow.FindAllStringSubmatch(string(text), -1) {
		budgets[row[1]], err = time.ParseDuration(row[2] + "m")
		if err != nil {
			return nil, fmt.Errorf("%s: the budget of %s: %w", budgetPage, row[1], err)
		}
	}
	return budgets, nil
}
