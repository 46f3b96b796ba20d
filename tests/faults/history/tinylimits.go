package history

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
)

// A broker that is built with clockTag lowers its thresholds if these variables are set.
const (
	tinyRunsVariable    = "MORTARMQ_TEST_TINY_RUNS"
	tinyTablesVariable  = "MORTARMQ_TEST_TINY_TABLES"
	tinyBudgetsVariable = "MORTARMQ_TEST_TINY_BUDGETS"
)

// needsTinyHook reports whether the plan lowers thresholds, and only shiftableBroker can do that. In commits from
// before the hook, the normal build obeys those of the variables that existed then.
func (p *Programs) needsTinyHook(plan *Plan) bool {
	if !plan.writesOnce() && !plan.pagesAborts() {
		return false
	}
	if p.commit == "" {
		return true
	}
	_, err := os.Stat(filepath.Join(p.tree, "cmd", "mortard", "internal", "config", "tiny_on.go"))
	return err == nil
}

// brokerFor returns the path of the plan's broker. It fails rather than return one that would ignore the variables.
func (p *Programs) brokerFor(plan *Plan) (string, error) {
	if !p.needsTinyHook(plan) {
		return p.Broker, nil
	}
	path := p.path(shiftableBroker)
	binary, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	for _, variable := range []string{tinyRunsVariable, tinyTablesVariable} {
		if !bytes.Contains(binary, []byte(variable)) {
			return "", fmt.Errorf("%s ignores %s: the build tag %s must enable it", path, variable, clockTag)
		}
	}
	return path, nil
}
