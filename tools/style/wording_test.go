package style

import (
	"fmt"
	"go/ast"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode"
)

// vocabulary maps words that have no standard use in this field, in all their forms, to the usual term.
var vocabulary = map[string]string{
	"absentee, absentees":                   "disconnected member",
	"agenda, agendas":                       "timer heap",
	"anew":                                  "again",
	"bury, buries, buried, burying, burial": "dead-letter",
	"bystand, bystands":                     "abstain",
	"cramped":                               "too small",
	"custody":                               "deletion safety check",
	"doom, dooms, doomed":                   "pending deletion",
	"for good":                              "permanently",
	"give way, gives way, gave way, given way, giving way": "step down",
	"guests":                               "connections outside the event loops",
	"hopeless":                             "cannot succeed",
	"hungry":                               "starved",
	"mend, mends, mended, mending":         "repair",
	"muffle, muffled":                      "stalled",
	"on record":                            "committed",
	"reborn":                               "new instance",
	"rouse, rouses, roused, rousing":       "wake",
	"shun, shuns, shunned, shunning":       "back off",
	"summon, summons, summoned, summoning": "wake, or request",
}

// releasedStrings are an event id and a mutant's name.
var releasedStrings = []string{"delivery.timer_parcels_lost", "trim-ahead-of-parcels"}

// usualTerms is vocabulary with one entry for each form.
var usualTerms = func() map[string]string {
	terms := map[string]string{}
	for forms, term := range vocabulary {
		for form := range strings.SplitSeq(forms, ", ") {
			terms[form] = term
		}
	}
	return terms
}()

// words splits text at everything but letters, and at camel case. It returns lower case.
func words(text string) (list []string) {
	for name := range strings.FieldsFuncSeq(text, func(r rune) bool { return !unicode.IsLetter(r) }) {
		upper := func(i int) bool { return i < len(name) && 'A' <= name[i] && name[i] <= 'Z' }
		start := 0
		for i := 1; i <= len(name); i++ {
			if i == len(name) || (upper(i) && (!upper(i-1) || (i+1 < len(name) && !upper(i+1)))) {
				list, start = append(list, strings.ToLower(name[start:i])), i
			}
		}
	}
	return list
}

// reachesUsers reports whether a file's strings can appear in a released program or library.
func reachesUsers(path string) bool {
	top, _, _ := strings.Cut(path, "/")
	return !strings.HasSuffix(path, "_test.go") && !slices.Contains([]string{"tests", "tools"}, top)
}

func checkWording(path string, file *ast.File) (found []finding) {
	checkText := func(at token.Pos, text string) {
		previous := ""
		for _, word := range words(text) {
			for _, form := range []string{word, previous + " " + word} {
				if term, listed := usualTerms[form]; listed {
					found = append(found, finding{at, fmt.Sprintf("%q is not a standard term: try %q", form, term)})
				}
			}
			previous = word
		}
	}
	for _, comment := range file.Comments {
		checkText(comment.Pos(), comment.Text())
	}
	for n := range ast.Preorder(file) {
		switch n := n.(type) {
		case *ast.Ident:
			checkText(n.Pos(), n.Name)
		case *ast.BasicLit:
			text, err := strconv.Unquote(n.Value)
			if err != nil || slices.Contains(releasedStrings, text) {
				continue // a number, or exempt
			}
			checkText(n.Pos(), text)
			if reachesUsers(path) && strings.Contains(strings.ToLower(text), "parcel") {
				found = append(found, finding{n.Pos(), `users can see "parcel": say compacted or delayed messages`})
			}
		}
	}
	return found
}

func TestWording_PlantedWordsAreFound(t *testing.T) {
	for form := range usualTerms {
		camelCase := ""
		for word := range strings.FieldsSeq(form) {
			camelCase += strings.ToUpper(word[:1]) + word[1:]
		}
		for _, body := range []string{
			"// It is " + strings.ReplaceAll(form, " ", "\n// ") + ".",
			"var is" + camelCase + "Now bool",
			"var TLS" + camelCase + " bool",
			`print("it is\n` + form + `")`,
		} {
			wantProblems(t, "engine/a_test.go", body, 1)
		}
	}
}

func TestWording_OtherWordsPass(t *testing.T) {
	for _, body := range []string{
		"// We recommend to amend the position record.", "var Test_ANewLeader, unlessHung bool",
	} {
		wantProblems(t, "engine/a.go", body, 0)
	}
}

func TestWording_UsersDoNotSeeParcels(t *testing.T) {
	const message = `panic("too many Parcels")`
	wantProblems(t, "engine/a.go", message, 1)
	wantProblems(t, "engine/a_test.go", message, 0)
	wantProblems(t, "tests/faults/sim/a.go", message, 0)
	wantProblems(t, "engine/a.go", `parcel := define("delivery.timer_parcels_lost") // a parcel`, 0)
}
