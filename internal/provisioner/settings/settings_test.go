package settings

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func classWith(fields string) map[string]string {
	return map[string]string{"storageClassMap": "fast: {hostDir: /mnt/disks/, mountDir: /disks, " + fields + "}"}
}

func TestParse(t *testing.T) {
	data := classWith("volumemode: Block, selector: [{matchExpressions: [{key: zone, operator: In, values: [1]}]}]")
	data["labelsForPV"], data["USENODENAMEONLY"], data["minResyncPeriod"], data["jobTolerations"] = "ssd: y", "yes\n", "1h30m", ""
	got, warnings, err := Parse(data)
	if err != nil || warnings != nil {
		t.Fatal(warnings, err)
	}
	want := &Settings{
		StorageClassMap: map[string]Class{"fast": {
			HostDir: "/mnt/disks", MountDir: "/disks", BlockCleanerCommand: []string{"/scripts/blkdiscard.sh"},
			VolumeMode: "Block", AccessMode: "ReadWriteOnce", NamePattern: "*",
			Selector:     []v1.NodeSelectorTerm{{MatchExpressions: []v1.NodeSelectorRequirement{{Key: "zone", Operator: "In", Values: []string{"1"}}}}},
			CleanTimeout: metav1.Duration{Duration: 168 * time.Hour}, DirtyVolumePolicy: Hold,
		}},
		LabelsForPV: map[string]string{"ssd": "true"}, UseNodeNameOnly: true,
		MinResyncPeriod: metav1.Duration{Duration: 90 * time.Minute}, MaxConcurrentCleanings: 4,
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("-got +want:\n%s", diff)
	}
	if empty, _, err := Parse(nil); err != nil || empty.MinResyncPeriod.Duration != 5*time.Minute {
		t.Errorf("of nothing: %+v, %v", empty, err)
	}
}

func TestUnknownKeys(t *testing.T) {
	data := classWith("fsTyp: xfs, blockCleaner: {method: zero, pases: 2}, selector: [{matchLabels: {}}]")
	data["useJobsForCleaning"] = "true"
	_, warnings, err := Parse(data)
	for i := range warnings {
		warnings[i], _, _ = strings.Cut(warnings[i], " has no effect")
	}
	want := []string{
		`storageClassMap.fast: unknown key "fsTyp"`,
		`storageClassMap.fast.blockCleaner: unknown key "pases"`,
		`storageClassMap.fast.selector[0]: unknown key "matchLabels"`,
		`unknown key "useJobsForCleaning"`,
	}
	if diff := cmp.Diff(warnings, want); diff != "" || err != nil {
		t.Errorf("%v; -got +want:\n%s", err, diff)
	}
}

func TestDroppedClassesAndKeys(t *testing.T) {
	const fast, slow = "fast: {hostDir: /a, mountDir: /a}\n", "slow: {hostDir: /b, mountDir: /b}\n"
	const secondDocument = `storageClassMap: only the first YAML document has an effect; remove the line "---" between the documents`
	for text, want := range map[string][]string{
		fast + slow + fast:                               {`storageClassMap: "fast" at line 1 has no effect, because line 3 repeats it; rename or remove one`},
		fast + "---\n" + slow:                            {secondDocument},
		fast + "---\n{broken":                            {secondDocument},
		"---\n" + fast + "---\n# the end\n":              nil,
		"fast: {hostDir: /a, hostdir: /b, mountDir: /a}": {`storageClassMap.fast: "hostDir" and "hostdir" are the same key; remove one`},
		"fast: &disk {hostDir: /a, mountDir: /a}\nslow: {<<: *disk, hostDir: /b}": nil,
	} {
		s, warnings, err := Parse(map[string]string{"storageClassMap": text})
		if err != nil || s.StorageClassMap["fast"].MountDir != "/a" {
			t.Errorf("%q: got %+v, %v", text, s, err)
		}
		if diff := cmp.Diff(warnings, want); diff != "" {
			t.Errorf("%q (-got +want):\n%s", text, diff)
		}
	}
}

func TestSelectorWithIgnoredKeyIsFrozen(t *testing.T) {
	for fields, want := range map[string]bool{
		"deviceSelector: {minSize: 1Ti, rotational: false}":                   false,
		"deviceSelector: {minSize: 1Ti}, fsTyp: xfs":                          false,
		"deviceSelector: {minSize: 1Ti, rotatonal: false}":                    true,
		"deviceselector: {minSize: 1Ti, '-': false}":                          true,
		"deviceSelector: {minSize: 1Ti, minSize: 1Gi}":                        true,
		"deviceSelector: {minSize: 1Ti}, rotational: false":                   true,
		"deviceSelector: {minSize: 1Ti}, deviceSelector: {rotational: false}": true,
	} {
		data := classWith(fields)
		data["storageClassMap"] += "\nslow: {hostDir: /b, mountDir: /b, deviceSelector: {rotational: true}}"
		s, warnings, err := Parse(data)
		if err != nil {
			t.Fatalf("%s: %v", fields, err)
		}
		isReported := strings.Contains(strings.Join(warnings, "\n"), "storageClassMap.fast.deviceSelector: no new disk is selected")
		if got := s.StorageClassMap["fast"].DeviceSelector.Frozen; got != want || isReported != want {
			t.Errorf("%s: frozen is %t, want %t; warnings: %q", fields, got, want, warnings)
		}
		if s.StorageClassMap["slow"].DeviceSelector.Frozen {
			t.Errorf("%s: another class is frozen", fields)
		}
	}
}

func TestConditionWithoutValue(t *testing.T) {
	s, warnings, err := Parse(classWith("deviceSelector: {rotational: false, models: [], minSize: }"))
	if err != nil {
		t.Fatal(err)
	}
	if got := s.StorageClassMap["fast"].DeviceSelector; got.Frozen || !slices.Equal(got.EmptyKeys, []string{"minSize", "models"}) {
		t.Errorf("got %+v, want a selector that has two empty keys, and is not frozen", got)
	}
	const message = ": has no value, so a class that has no disk yet selects none; set a value, or remove the key"
	want := []string{"storageClassMap.fast.deviceSelector.minSize" + message, "storageClassMap.fast.deviceSelector.models" + message}
	if diff := cmp.Diff(warnings, want); diff != "" {
		t.Errorf("-got +want:\n%s", diff)
	}
}

func TestInvalid(t *testing.T) {
	for want, data := range map[string]map[string]string{
		"fast.mountDir: an absolute path":     {"storageClassMap": "fast: {hostDir: /a}"},
		`unknown key "hostPath"`:              {"storageClassMap": "fast: {hostPath: /a, mountDir: /a}"},
		"fast.hostDir: an absolute path":      {"storageClassMap": "fast: {hostDir: a, mountDir: /a}"},
		"Fast Disks":                          {"storageClassMap": "Fast Disks: {hostDir: /a, mountDir: /a}"},
		`fast.accessMode: "Write"`:            classWith("accessMode: Write"),
		"line 2: not valid YAML: indent with": {"storageClassMap": "fast:\n\thostDir: /a"},
		"minResyncPeriod":                     {"minResyncPeriod": "often"},
		"maxConcurrentCleanings":              {"maxConcurrentCleanings": "-1"},
		"labelsForPV":                         {"labelsForPV": "a b: c"},
		"fast.labelsForPV: Invalid":           classWith("labelsForPV: {a b: c}"),
		"provisioner's own labels":            classWith("labelsForPV: {holdfast.dev/node-hash-1: c}"),
		"provisionerNotReadyNodeTaintKey":     {"removeNodeNotReadyTaint": "true"},
		`fast.volumeMode: "Raw"`:              classWith("volumeMode: Raw"),
		"fast.blockCleanerCommand: is empty":  classWith("blockCleanerCommand: []"),
		`fast.namePattern: "b*["`:             classWith("namePattern: 'a,b*['"),
		`fast.allow: "inUse"`:                 classWith("allow: [inUse]"),
		"fast.allowedSignatures":              classWith("allowedSignatures: [ext4]"),
		"melt":                                classWith("blockCleaner: {method: melt}"),
		"set either":                          classWith("blockCleaner: {method: zero}, blockCleanerCommand: [a]"),
	} {
		if _, _, err := Parse(data); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", data, err, want)
		}
	}
}

func TestErrorsNameClassAndKey(t *testing.T) {
	directoryWith := func(fields string) map[string]string {
		return map[string]string{"directoryClassMap": "scratch: {hostDir: /srv, " + fields + "}"}
	}
	for _, test := range []struct {
		data map[string]string
		want string
	}{
		{classWith("cleanTimeout: 2days"), `storageClassMap.fast.cleanTimeout: want a duration, such as 90s, 5m or 48h, got "2days"`},
		{classWith("deviceSelector: {minSize: 5GB}"), `storageClassMap.fast.deviceSelector.minSize: want a size, such as 100Gi, got "5GB"`},
		{classWith("deviceSelector: {rotational: maybe}"), `storageClassMap.fast.deviceSelector.rotational: want true or false, got "maybe"`},
		{classWith("blockCleaner: {method: zero, passes: two}"), `storageClassMap.fast.blockCleaner.passes: want a whole number, got "two"`},
		{classWith("fsType: 4, allow: systemDisk"), `storageClassMap.fast.allow: want a list, got "systemDisk"`},
		{classWith("selector: [zone]"), `storageClassMap.fast.selector[0]: want a map, got "zone"`},
		{map[string]string{"storageClassMap": "fast: /mnt"}, `storageClassMap.fast: want a map, got "/mnt"`},
		{
			directoryWith("capacity: big, trashPeriod: 0"),
			`directoryClassMap.scratch.capacity: want a size, such as 100Gi, got "big"` + "\n" +
				"directoryClassMap.scratch.trashPeriod: want a duration, such as 90s, 5m or 48h, got 0",
		},
	} {
		if _, _, err := Parse(test.data); err == nil || err.Error() != test.want {
			t.Errorf("%v: got %v, want %s", test.data, err, test.want)
		}
	}
}

// The kubelet adds and removes the links of keys after it has swapped ..data.
func TestLoadDuringAnUpdate(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Mkdir("..2", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("..2/setPVOwnerRef", []byte("true"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("..2", "..data"); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("..data/labelsForPV", "labelsForPV"); err != nil {
		t.Fatal(err)
	}
	switch s, warnings, err := Load("."); {
	case err != nil:
		t.Error(err)
	case warnings != nil:
		t.Errorf("warnings: got %+v, want none", warnings)
	case !s.SetPVOwnerRef:
		t.Error("setPVOwnerRef was not read")
	}
}

func TestMountPath(t *testing.T) {
	c := Class{HostDir: "/mnt/disks", MountDir: "/disks"}
	for path, want := range map[string]string{
		"/mnt/disks/a": "/disks/a", "/mnt/disks": "", "/mnt/disks/": "", "/mnt/disks/..": "", "/mnt/disks2/a": "", "/mnt/disks/a/b": "",
	} {
		if got, ok := c.MountPath(path); got != want || ok != (want != "") {
			t.Errorf("MountPath(%q) = %q, %v, want %q", path, got, ok, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("storageClassMap", classWith("blockCleaner: {method: zero}")["storageClassMap"])
	f.Add("jobTolerations", "[{key: a}]")
	f.Fuzz(func(t *testing.T, key, text string) {
		if s, _, err := Parse(map[string]string{key: text}); err == nil {
			if err := s.Complete(); err != nil {
				t.Errorf("valid only once: %v", err)
			}
		}
	})
}
