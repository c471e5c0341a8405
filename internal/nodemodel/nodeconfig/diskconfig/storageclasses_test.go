package diskconfig

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	storageutil "k8s.io/kubernetes/pkg/apis/storage/util"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// class reads "NAME POLICY [managed] [default]".
func class(text string) *storagev1.StorageClass {
	words := strings.Fields(text)
	c := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: words[0]}, ReclaimPolicy: new(corev1.PersistentVolumeReclaimPolicy(words[1]))}
	if slices.Contains(words, "managed") {
		c.Labels, c.Annotations = map[string]string{managedLabel: "true"}, map[string]string{nameAnnotation: c.Name}
	}
	if slices.Contains(words, "default") {
		metav1.SetMetaDataAnnotation(&c.ObjectMeta, storageutil.IsDefaultStorageClassAnnotation, "true")
	}
	return c
}

func TestInstall(t *testing.T) {
	const installed = "a Delete managed default"
	for name, tc := range map[string]struct {
		before, want []string
		writes       int
	}{
		"the first start":        {nil, []string{installed}, 1},
		"the next start":         {[]string{installed}, []string{installed}, 0},
		"another policy":         {[]string{"a Retain managed default"}, []string{installed}, 2},
		"a class was removed":    {[]string{installed, "b Delete managed", "c Delete"}, []string{installed, "c Delete"}, 1},
		"the user has the name":  {[]string{"a Retain"}, []string{"a Retain"}, 0},
		"the user has a default": {[]string{installed, "b Delete default"}, []string{"a Delete managed", "b Delete default"}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var before []runtime.Object
				for _, text := range tc.before {
					before = append(before, class(text))
				}
				client, lists := fake.NewSimpleClientset(before...), 0
				client.PrependReactor("list", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
					lists++
					return lists == 1, nil, errors.New("the first attempt fails")
				})
				classes := client.StorageV1().StorageClasses()
				in := NewInstaller(InstallerConfig{Client: classes, Classes: []*storagev1.StorageClass{class("a Delete")}, Default: "a", Log: slog.New(slog.DiscardHandler)})
				stop := testkit.Run(t, in.Run)
				<-in.Tried()
				time.Sleep(time.Hour)
				stop()

				writes := slices.DeleteFunc(client.Actions(), func(a clienttesting.Action) bool { return a.GetVerb() == "list" || a.GetVerb() == "watch" })
				if lists > 3 || len(writes) != tc.writes {
					t.Errorf("%d lists and %d writes, want at most 3 and %d", lists, len(writes), tc.writes)
				}
				got, err := classes.List(t.Context(), metav1.ListOptions{})
				if err != nil {
					t.Fatal(err)
				}
				var want []storagev1.StorageClass
				for _, text := range tc.want {
					want = append(want, *class(text))
				}
				if diff := cmp.Diff(got.Items, want); diff != "" {
					t.Errorf("-got +want:\n%s", diff)
				}
			})
		})
	}
}

// The default class returns after its deletion, and after a user's replacement is deleted.
func TestClassReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		classes := fake.NewSimpleClientset().StorageV1().StorageClasses()
		in := NewInstaller(InstallerConfig{Client: classes, Classes: []*storagev1.StorageClass{class("a Delete")}, Default: "a", Log: slog.New(slog.DiscardHandler)})
		testkit.Run(t, in.Run)
		replace := func(with, want string) {
			t.Helper()
			synctest.Wait()
			err := classes.Delete(t.Context(), "a", metav1.DeleteOptions{})
			if time.Sleep(time.Second); err == nil && with != "" {
				_, err = classes.Create(t.Context(), class(with), metav1.CreateOptions{})
			}
			time.Sleep(time.Minute)
			got, errGet := classes.Get(t.Context(), "a", metav1.GetOptions{})
			if err := errors.Join(err, errGet); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(got, class(want)); diff != "" {
				t.Errorf("-got +want:\n%s", diff)
			}
		}
		replace("", "a Delete managed default")
		replace("a Retain", "a Retain")
		replace("", "a Delete managed default")
	})
}

func TestCopyIsNotManaged(t *testing.T) {
	created := NewInstaller(InstallerConfig{Classes: []*storagev1.StorageClass{class("a Delete")}}).desired(nil)["a"]
	copied := created.DeepCopy()
	copied.Name = "mine"
	if !isManaged(*created) || isManaged(*copied) {
		t.Errorf("managed: got %t for the class and %t for its copy", isManaged(*created), isManaged(*copied))
	}
}
