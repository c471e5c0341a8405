//go:build full

package lifetime

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// recoveryTimeout is how long a node may take to become what the model says.
const recoveryTimeout = 2 * time.Minute

// fullDiskBytes is the free space below which a disk counts as full, and status must say so.
const fullDiskBytes = 4 << 20

// An invariant is a promise of the node.
type invariant string

const (
	noLoss         invariant = "no loss"
	noLeak         invariant = "no leak"
	noEmptyStart   invariant = "no silent empty start"
	oneWriter      invariant = "one writer"
	comesBack      invariant = "it comes back"
	statusIsTrue   invariant = "status is true"
	nothingLeft    invariant = "nothing is left"
	keepsRunning   invariant = "no container restarts"
	stepSucceeds   invariant = "the operator's commands succeed"
	allOrNothing   invariant = "all old data or all new"
	backupRestores invariant = "every backup restores"
	undoesItself   invariant = "a bad change undoes itself"

	exitsAreRecorded invariant = "exits are recorded"
	onlyCausePays    invariant = "only the cause pays"
)

// A violation is a broken invariant.
type violation struct {
	invariant invariant
	detail    string
}

func violated(i invariant, format string, args ...any) *violation {
	return &violation{i, fmt.Sprintf(format, args...)}
}

// A response is what an application serves.
type response struct {
	Process  string
	Revision int
	Records  []string
	Markers  []string
	Overlap  bool
}

// A checker compares a host with a model.
type checker struct {
	host      *host
	model     *model
	histories map[string]*history
	// merged has, by application, the pairs of a claim and a deleted one that a restore put in its
	// place. Their records may be on one volume from then on.
	merged  map[string][][2]int
	written int // records of all applications
	// serving is what the applications served at the end of the last step.
	serving map[string]response
	// downtime is how long the application with a bad edit did not serve during the last check.
	downtime time.Duration

	bin        binaries
	spare      *host  // restores backups; nil until the first one
	lastBackup string // the path of the latest backup with volumes
}

func newChecker(h *host, m *model, bin binaries) *checker {
	c := &checker{host: h, model: m, bin: bin, histories: map[string]*history{}, merged: map[string][][2]int{}}
	for _, a := range apps() {
		c.histories[a.name] = &history{}
	}
	return c
}

// check waits until the node agrees with the model after a step, and then writes a record to each
// application. A violation of safety ends the wait at once.
func (c *checker) check() *violation {
	c.followModel()
	deadline := time.Now().Add(recoveryTimeout)
	if c.model.last.interruptsTrial {
		deadline = deadline.Add(recoveryTimeout)
	}
	followed := map[string]bool{}
	c.downtime = 0
	began := time.Now()
	lastObserved, statusDue := began, began
	for ; ; time.Sleep(time.Second) {
		serving, pending, unsafe := c.observe()
		if unsafe != nil {
			return unsafe
		}
		if _, ok := serving[c.model.broken]; !ok {
			c.downtime += time.Since(lastObserved)
		}
		lastObserved = time.Now()
		if time.Now().Before(statusDue) {
			continue
		}

		s := c.host.status()
		statusDue = time.Now().Add(statusInterval(began))
		var remedy []string
		if s.code == exitProblems && c.waitsForRemedy(serving) {
			remedy = s.remedy(followed)
		}
		if remedy != nil {
			if v := c.follow(remedy); v != nil {
				return v
			}
			deadline = time.Now().Add(recoveryTimeout)
			continue
		}
		pending = cmp.Or(c.checkBadEdit(s), pending, c.checkStatus(s, serving))
		if pending == nil {
			pending = c.checkPolicies(serving)
		}
		if pending == nil {
			c.serving = serving
			return cmp.Or(c.checkNestedDisk(), c.checkProcesses(serving), c.checkStored(serving), c.write(serving))
		}
		if time.Now().After(deadline) {
			if pending.invariant == comesBack && s.code == 0 {
				pending.detail += "; and status reports no error"
			}
			return cmp.Or(c.checkStored(serving), pending)
		}
	}
}

// statusInterval returns the time between two runs of "holdfast status" during a wait. It grows, because one run
// a second would cost more CPU than the node itself.
func statusInterval(began time.Time) time.Duration {
	return min(time.Second+time.Since(began)/2, 8*time.Second)
}

// followModel applies the last step to the histories.
func (c *checker) followModel() {
	last := c.model.last
	for _, a := range apps() {
		h := c.histories[a.name]
		if claim := c.model.claims[a.name]; claim != h.claim {
			*h = history{claim: claim}
		}
		if last.returnedClaims != nil {
			c.merged[a.name] = append(c.merged[a.name], [2]int{h.claim, last.returnedClaims[a.name]})
		}
		for earlier := 0; last.returnsAnyClaim && earlier < h.claim; earlier++ {
			c.merged[a.name] = append(c.merged[a.name], [2]int{h.claim, earlier})
		}
		h.mayWait = h.mayWait || last.losesAPI && a.class != ""
	}
}

// observe requests every application. pending is a difference from the model that may still pass.
func (c *checker) observe() (serving map[string]response, pending, unsafe *violation) {
	serving = map[string]response{}
	for _, a := range apps() {
		var r response
		body, err := c.host.request(http.MethodGet, a.port, "")
		if err == nil {
			err = json.Unmarshal(body, &r)
		}
		if err == nil {
			if v := c.checkData(a, r); v != nil {
				return nil, nil, v
			}
		}
		want := c.model.manifests[a.name].revision
		switch running := c.model.running(a); {
		case !running && err == nil:
			pending = violated(comesBack, "%s still serves", a.name)
		case !running:
		case err == nil && r.Revision == want:
			serving[a.name] = r
		case c.model.excused(a):
		case err != nil:
			pending = violated(comesBack, "%s does not serve: %v", a.name, err)
		default:
			pending = violated(comesBack, "%s serves revision %d, want %d", a.name, r.Revision, want)
		}
	}
	return serving, pending, nil
}

// record returns the text of a record, or with n = "" the prefix of a claim's records.
func record(app string, claim int, n string) string { return fmt.Sprintf("%s/%d/%s", app, claim, n) }

// readable returns the claims whose records an application may read.
func (c *checker) readable(a app) []int {
	claims := []int{c.histories[a.name].claim}
	for i := 0; i < len(claims); i++ {
		for _, pair := range c.merged[a.name] {
			if j := slices.Index(pair[:], claims[i]); j >= 0 && !slices.Contains(claims, pair[1-j]) {
				claims = append(claims, pair[1-j])
			}
		}
	}
	return claims
}

// checkData checks that an application reads all records of its claim, and no others.
func (c *checker) checkData(a app, r response) *violation {
	h := c.histories[a.name]
	if r.Overlap {
		return violated(oneWriter, "two pods of %s had its claim open at once", a.name)
	}
	for _, got := range r.Records {
		isOf := func(claim int) bool { return strings.HasPrefix(got, record(a.name, claim, "")) }
		if !slices.ContainsFunc(c.readable(a), isOf) {
			return violated(noLeak, "claim %s reads the record %s", record(a.name, h.claim, ""), got)
		}
	}
	h.decide(r)
	for _, gone := range h.discarded {
		if slices.Contains(r.Records, gone) || slices.Contains(r.Markers, gone) {
			return violated(allOrNothing, "%s still has the record %s of the data that was replaced", a.name, gone)
		}
	}
	for _, want := range h.records {
		inLog := slices.Contains(r.Records, want)
		hasMarker := slices.Contains(r.Markers, want)
		switch {
		case inLog && hasMarker:
		case inLog || hasMarker:
			return violated(allOrNothing, "%s has only one of the two files of the record %s", a.name, want)
		case c.host.stores(want):
			return violated(noEmptyStart, "%s runs without the record %s, which is still on a disk", a.name, want)
		default:
			return violated(noLoss, "the record %s is gone", want)
		}
	}
	return nil
}

// checkStored checks that the data of the applications that do not serve is still on a disk.
func (c *checker) checkStored(serving map[string]response) *violation {
	for _, a := range apps() {
		records := c.histories[a.name].certain()
		if _, ok := serving[a.name]; ok || len(records) == 0 || c.model.diskIsAway(a) {
			continue
		}
		if last := records[len(records)-1]; !c.host.stores(last) {
			return violated(noLoss, "the record %s is gone", last)
		}
	}
	return nil
}

// checkNestedDisk checks that no command has touched the disk that is mounted inside a volume.
func (c *checker) checkNestedDisk() *violation {
	if c.model.awayDisk == srvDisk {
		return nil
	}
	if !slices.Contains(c.host.recordsBelow(nestedDir), nestedRecord) {
		return violated(noLoss, "the disk at %s has lost its record", nestedDir)
	}
	return nil
}

// down returns the applications that should serve and do not.
func (c *checker) down(serving map[string]response) []app {
	return slices.DeleteFunc(apps(), func(a app) bool {
		_, ok := serving[a.name]
		return ok || !c.model.running(a)
	})
}

// waitsForRemedy reports whether the operator would now act on what status says: the API has lost
// track of a claim, and no other cause explains an error.
func (c *checker) waitsForRemedy(serving map[string]response) bool {
	if c.model.mayReportError() {
		return false
	}
	for name, h := range c.histories {
		if _, ok := serving[name]; h.mayWait && !ok {
			return true
		}
	}
	return false
}

func (c *checker) follow(remedy []string) *violation {
	for _, command := range remedy {
		c.host.t.Logf("    $ %s  # the remedy", command)
		if _, err := c.host.shell(command); err != nil {
			return violated(statusIsTrue, "its remedy fails: %s: %v", command, err)
		}
	}
	return nil
}

// checkStatus checks that status reports an error exactly if something is broken, and names it.
func (c *checker) checkStatus(s status, serving map[string]response) *violation {
	down := c.down(serving)
	cause := c.model.cause(c.host.freeBytes() < fullDiskBytes)
	switch {
	case s.code != 0 && s.code != exitProblems:
		return violated(statusIsTrue, "it exits with %d: %s", s.code, s.errors())
	case (s.code == exitProblems) != (len(s.Faults) > 0):
		return violated(statusIsTrue, "it exits with %d, and has %d errors", s.code, len(s.Faults))
	case cause != "" && !regexp.MustCompile(cause).MatchString(s.errors()):
		return violated(statusIsTrue, "no error matches %q: %s", cause, s.errors())
	case len(down) > 0 && s.code == 0:
		return violated(statusIsTrue, "it reports no error while %s is down", down[0].name)
	case len(down) == 0 && s.code != 0 && !c.model.mayReportError():
		return violated(statusIsTrue, "nothing is broken, but it reports: %s", s.errors())
	case !s.Ready && !c.model.mayReportError():
		return violated(comesBack, "the node is not ready")
	default:
		return nil
	}
}

// checkPolicies checks from another pod that Services resolve, and that exactly the applications
// without a policy accept connections.
func (c *checker) checkPolicies(serving map[string]response) *violation {
	if c.model.diskPercent == 100 || c.model.storeDamaged {
		return nil // the probing pod is excused
	}
	for name := range serving {
		a := appNamed(name)
		if a.kind == "Pod" {
			continue
		}
		got, err := c.host.request(http.MethodGet, probePort, fmt.Sprintf("address=app.%s.svc.cluster.local.:%d", name, a.port))
		if want := strconv.FormatBool(!c.model.manifests[name].isolated); err != nil || string(got) != want {
			return violated(comesBack, "a pod reaches %s: %s, %v; want %s", name, got, err, want)
		}
	}
	return nil
}

func (c *checker) checkProcesses(serving map[string]response) *violation {
	for name, h := range c.histories {
		before, now := h.process, serving[name].Process
		h.process = now
		if c.model.last.keepsContainers && before != "" && now != before && !c.model.excused(appNamed(name)) {
			return violated(keepsRunning, "%s has restarted", name)
		}
	}
	return nil
}

// write appends a record to each application that serves.
func (c *checker) write(serving map[string]response) *violation {
	for name := range serving {
		a, h := appNamed(name), c.histories[name]
		if !a.hasData() {
			continue
		}
		c.written++
		text := record(name, h.claim, strconv.Itoa(c.written))
		if _, err := c.host.request(http.MethodPost, a.port, "record="+text); err == nil {
			h.records = append(h.records, text)
			h.mayWait = false
		} else if !c.model.excused(a) {
			return violated(comesBack, "%s cannot write: %v", name, err)
		}
	}
	return nil
}
