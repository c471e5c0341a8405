//go:build full

package differential

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// look returns the facts of the pod. The error says why the step has not ended on this node, and the facts are then incomplete.
//
//	status...           the pod's status
//	journal[NAME]       the starts, signals and exits of a container, or the runs of a hook
//	inside[NAME]...     what a running container sees
//	pods[pod]...        the pod's part of the Summary
func (s *side) look(st step) (facts, error) {
	f := facts{}
	err := s.refresh()
	if err == nil {
		err = s.collect(st, f)
	}
	f = s.withoutParticulars(f)
	if err == nil && st.want != "" && !hasFinished(s.pod) && !f.shows(st.want) {
		err = fmt.Errorf("no fact matches %q", st.want)
	}
	if err != nil {
		return f, fmt.Errorf("%s: %w", s.host.kubelet(), err)
	}
	return f, nil
}

// refresh updates s.pod, and what follows from it.
func (s *side) refresh() error {
	pod, err := s.pods().Get(s.t.Context(), s.podName(), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		s.pod = nil
		return nil
	}
	if err != nil {
		return err
	}
	s.pod = pod
	s.awaitsStatus = s.awaitsStatus && pod.Status.HostIP == ""
	for _, c := range containerStatuses(pod) {
		s.noteRestartCount(c)
		if c.State.Running != nil {
			s.processes[c.Name] = s.host.process(c.ContainerID)
		}
	}
	return nil
}

func (s *side) collect(st step, f facts) error {
	for name, entries := range s.journal() {
		f["journal["+name+"]"] = entries
	}
	if s.stopsInOrder {
		f["stops"] = strings.Join(stopEntry.FindAllString(readText(filepath.Join(s.dir, "journal")), -1), "; ")
	}
	if s.pod != nil {
		if err := errors.Join(f.addAsJSON("status", s.pod.Status), s.checkEvent(st.event), s.checkContinuity()); err != nil {
			return err
		}
	}
	if st.isUnsettled {
		return nil
	}
	if err := s.checkRest(); err != nil {
		return err
	}

	for name, p := range s.processes {
		if p.isAlive() {
			f.addInside("inside["+name+"]", p)
		}
	}
	if st.hasSummary && !hasFinished(s.pod) {
		return s.addSummary(f)
	}
	return nil
}

var stopEntry = re(`(?m)^\S+ (TERM|exit).*`)

// journal returns the entries of /host/journal by their first word.
func (s *side) journal() map[string]string {
	entries := map[string]string{}
	for line := range strings.Lines(readText(filepath.Join(s.dir, "journal"))) {
		name, entry, _ := strings.Cut(strings.TrimSpace(line), " ")
		entries[name] += entry + "; "
	}
	return entries
}

func (s *side) checkEvent(reason string) error {
	if reason == "" {
		return nil
	}
	selector := "involvedObject.name=" + s.podName() + ",reason=" + reason
	list, err := s.host.Admin.CoreV1().Events(s.host.Name).List(s.t.Context(), metav1.ListOptions{FieldSelector: selector})
	if err == nil && len(list.Items) == 0 {
		return fmt.Errorf("the pod has no event %s", reason)
	}
	return err
}

// counter matches the stats that depend on the number of probes so far, and so only have to be present.
var counter = re(`\.(usageCoreNanoSeconds|pageFaults|process_count)$`)

// addSummary uses the keys of TestStatsMatchUpstream, so that its tolerances and intended differences apply.
func (s *side) addSummary(f facts) error {
	pod, err := s.host.podStats(s.t.Context(), s.podName())
	if err != nil {
		return err
	}
	if err := f.addAsJSON("pods[pod]", pod); err != nil {
		return err
	}
	for key := range f {
		if counter.MatchString(key) {
			f[key] = float64(1)
		}
	}
	if !f.shows(`^pods\[pod\]\.containers\[.*\.workingSetBytes`) {
		return errors.New("the Summary has no container of the pod")
	}
	return nil
}

var (
	// visiblePaths are the trees of a container that a kubelet provides.
	visiblePaths = []string{"/v", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/dev/termination-log", "/var/run/secrets"}
	// cgroupFiles are those of both cgroup versions.
	cgroupFiles = []string{
		"cpu/cpu.shares", "cpu/cpu.cfs_quota_us", "memory/memory.limit_in_bytes", "pids/pids.max",
		"cpu.weight", "cpu.max", "memory.max", "memory.swap.max", "memory.oom.group", "pids.max",
	}
	credentials = re(`(?m)^(Uid|Gid|Groups|Cap...|NoNewPrivs|Seccomp):(.*)$`)
)

// addInside adds what a process sees. It reads /proc, because a command in each container would cost far more.
func (f facts) addInside(prefix string, p process) {
	for variable := range strings.SplitSeq(readText(p.path("environ")), "\x00") {
		name, value, _ := strings.Cut(variable, "=")
		f[prefix+".env."+name] = value
	}
	for _, match := range credentials.FindAllStringSubmatch(readText(p.path("status")), -1) {
		f[prefix+"."+match[1]] = strings.TrimSpace(match[2])
	}
	f[prefix+".arguments"] = strings.ReplaceAll(readText(p.path("cmdline")), "\x00", "|")
	f[prefix+".oomScoreAdj"] = strings.TrimSpace(readText(p.path("oom_score_adj")))
	f[prefix+".workingDir"], _ = os.Readlink(p.path("cwd"))
	for _, name := range cgroupFiles {
		f[prefix+".cgroup."+name] = strings.TrimSpace(readText(p.path("root/sys/fs/cgroup/" + name)))
	}

	for line := range strings.Lines(readText(p.path("mountinfo"))) {
		fields := strings.Fields(line)
		point, flags, kind := fields[4], fields[5], fields[len(fields)-3]
		f[prefix+".mount["+point+"]"] = kind + " " + flags
	}
	root := p.path("root")
	for _, top := range visiblePaths {
		// A file that is missing or unreadable has no facts.
		_ = filepath.Walk(root+top, func(path string, info fs.FileInfo, err error) error {
			if err == nil {
				f.addFile(prefix+".file["+strings.TrimPrefix(path, root)+"]", path, info)
			}
			return nil
		})
	}
}

func (f facts) addFile(key, path string, info fs.FileInfo) {
	stat := info.Sys().(*syscall.Stat_t)
	f[key+".mode"] = info.Mode().String()
	f[key+".owner"] = fmt.Sprintf("%d:%d", stat.Uid, stat.Gid)
	switch {
	case info.Mode()&fs.ModeSymlink != 0:
		f[key+".link"], _ = os.Readlink(path)
	case info.IsDir(), info.Name() == "token", info.Size() > 4*kib:
	case info.Name() == "resolv.conf":
		f[key+".text"] = resolverOptions.ReplaceAllStringFunc(readText(path), sortWords) // upstream's are in random order
	default:
		f[key+".text"] = readText(path)
	}
}

var resolverOptions = re(`options .*`)

func sortWords(text string) string {
	return strings.Join(slices.Sorted(strings.FieldsSeq(text)), " ")
}

var (
	// particular matches times, IDs, the random suffix of the token's volume, and what other scenarios use.
	particular = re(`\d{4}-\d\d-\d\dT[\d:.]+Z|\.\.\d{4}_[\d_.]+|[0-9a-f]{64}|kube-api-access-\w+|used: \d+`)
	ipAddress  = re(`\d+\.\d+\.\d+\.\d+`)
)

// withoutParticulars replaces what must differ between two nodes, or between two runs, by fixed words.
func (s *side) withoutParticulars(f facts) facts {
	in := s.host.Instance
	pairs := []string{in.Root, "ROOT", s.host.Name, "NODE"}
	if s.pod != nil {
		pairs = append(pairs, string(s.pod.UID), "UID")
		if uid := s.pod.Annotations[v1.MirrorPodAnnotationKey]; uid != "" {
			pairs = append(pairs, uid, "UID")
		}
	}
	names := strings.NewReplacer(pairs...)
	nameAddress := func(text string) string {
		switch address, _ := netip.ParseAddr(text); {
		case address == in.Gateway():
			return "NODE-IP"
		case in.Subnet.Contains(address):
			return "POD-IP"
		}
		return text
	}
	replace := func(text string) string {
		return ipAddress.ReplaceAllStringFunc(particular.ReplaceAllString(names.Replace(text), "*"), nameAddress)
	}

	general := facts{}
	for key, value := range f {
		if text, ok := value.(string); ok {
			value = replace(text)
		}
		general[replace(key)] = value
	}
	return general
}
