package conformance

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A Spec is a test of a test binary and its result.
type Spec struct {
	Name     string // the full name with tags, by which Ginkgo selects the test
	Test     string // the name without tags
	Location string // file and line
	State    string // Ginkgo's state: passed, skipped, failed, interrupted, ...
	Duration time.Duration
	Message  string // the reason for a failure or a skip
}

// Passed reports whether the test ran and passed.
func (s *Spec) Passed() bool { return s.State == "passed" }

// Slow reports whether upstream marks the test as taking minutes.
func (s *Spec) Slow() bool { return strings.Contains(s.Name, "[Slow]") }

// A Report is the outcome of one Ginkgo run.
type Report struct {
	Specs []Spec
	// SuiteErrors are failures outside any test, such as in the suite's setup.
	SuiteErrors []string
}

// ginkgoSuite is the subset of Ginkgo's JSON report that readReport uses.
type ginkgoSuite struct {
	SpecReports []struct {
		ContainerHierarchyTexts []string
		LeafNodeType            string
		LeafNodeText            string
		LeafNodeLocation        struct {
			FileName   string
			LineNumber int
		}
		State   string
		RunTime time.Duration
		Failure struct{ Message string }
	}
	SpecialSuiteFailureReasons []string
}

// readReport reads Ginkgo's JSON report.
func readReport(path string) (Report, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return Report{}, err
	}
	var suites []ginkgoSuite
	if err := json.Unmarshal(data, &suites); err != nil {
		return Report{}, fmt.Errorf("parse report %s: %w", path, err)
	}
	var report Report
	for _, suite := range suites {
		report.SuiteErrors = append(report.SuiteErrors, suite.SpecialSuiteFailureReasons...)
		for _, r := range suite.SpecReports {
			if r.LeafNodeType != "It" {
				if r.Failure.Message != "" {
					report.SuiteErrors = append(report.SuiteErrors, r.LeafNodeType+": "+r.Failure.Message)
				}
				continue
			}
			// Ginkgo's focus matches a name in which unnamed containers add no space.
			texts := slices.DeleteFunc(slices.Clone(r.ContainerHierarchyTexts), func(text string) bool { return text == "" })
			name := strings.Join(append(texts, r.LeafNodeText), " ")
			_, file, _ := strings.Cut(r.LeafNodeLocation.FileName, "/test/")
			report.Specs = append(report.Specs, Spec{
				Name: name, Test: withoutTags(name), Location: fmt.Sprintf("test/%s:%d", file, r.LeafNodeLocation.LineNumber),
				State: r.State, Duration: r.RunTime, Message: r.Failure.Message,
			})
		}
	}
	return report, nil
}

var tag = regexp.MustCompile(`\s*\[[^]]*\]`)

// parameter matches the tags that tell the variants of a storage test apart.
var parameter = regexp.MustCompile(`\[(Driver|Testpattern|LocalVolumeType): `)

// withoutTags removes the bracketed tags from a test's name, except its parameters.
func withoutTags(name string) string {
	name = tag.ReplaceAllStringFunc(name, func(tag string) string {
		if parameter.MatchString(tag) {
			return tag
		}
		return ""
	})
	return strings.Join(strings.Fields(name), " ")
}
