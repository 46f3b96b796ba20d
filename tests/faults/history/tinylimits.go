package history

import (
	"bytes"
	"fmt"
	"os"
)

// A broker that is built with clockTag lowers its thresholds if these variables are set.
const (
	tinyRunsVariable    = "MORTARMQ_TEST_TINY_RUNS"
	tinyTablesVariable  = "MORTARMQ_TEST_TINY_TABLES"
	tinyBudgetsVariable = "MORTARMQ_TEST_TINY_BUDGETS"
)

// needsTinyHook reports whether the plan lowers thresholds, which only shiftableBroker can do.
func (p *Plan) needsTinyHook() bool { return p.writesOnce() || p.pagesAborts() }

// brokerFor returns the path of the plan's broker. It fails rather than return one that would ignore the variables.
func (p *Programs) brokerFor(plan *Plan) (string, error) {
	if !plan.needsTinyHook() {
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
