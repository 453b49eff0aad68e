package deploy

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
)

// A block of the manual is pasted whole, so its commands run at once, one after the other, and perhaps for the second time.
func TestKubectlBlocksCanBePasted(t *testing.T) {
	t.Parallel()
	m := readManifests(t)
	var manual string
	for _, page := range []string{"../docs/deploying.md", "../docs/runbook.md"} {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		manual += string(text)
	}
	startsJob := regexp.MustCompile(`kubectl (?:create job (\S+) --from=cronjob/(\S+)(?:.* \|\n)*.*|apply -k \S+/kubernetes(?m:$))`)
	started := map[string]bool{} // by template; the setup Job has none
	for _, block := range regexp.MustCompile("(?s)```.*?```").FindAllString(manual, -1) {
		for _, start := range startsJob.FindAllStringSubmatch(block, -1) {
			job, template := start[1], start[2]
			started[template] = true
			if job == "" {
				job = m.jobs[0].Name
			} else if !slices.ContainsFunc(m.templates, func(c batchv1.CronJob) bool { return c.Name == template }) {
				t.Errorf("%s: the manifests have no such CronJob", start[0])
			}
			before, after, _ := strings.Cut(block, start[0])
			if !strings.Contains(before, "kubectl delete job "+job+" --ignore-not-found\n") {
				t.Errorf("%s: fails while an earlier Job %s exists", start[0], job)
			}
			if !strings.HasPrefix(after, "\nkubectl wait job/"+job+" ") {
				t.Errorf("%s: the next commands do not wait for the Job", start[0])
			}
			if startsJob.MatchString(after) {
				t.Errorf("%s: another Job starts before the operator has read this one's log", start[0])
			}
		}
	}
	if want := len(m.jobs) + len(m.templates); len(started) != want {
		t.Errorf("the manual starts %d kinds of Job, and the manifests have %d", len(started), want)
	}
}
