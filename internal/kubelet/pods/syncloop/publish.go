package syncloop

import (
	"cmp"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// setPod adds a desired pod or replaces its previous version.
func (l *Loop) setPod(p *v1.Pod) {
	l.pods[p.UID] = p
	l.touched = append(l.touched, p)
	if staticpod.IsStatic(p) {
		l.staticVersion++
		l.static[fullName(p)] = p
	}
}

// deletePod removes a desired pod.
func (l *Loop) deletePod(p *v1.Pod) {
	delete(l.pods, p.UID)
	l.touched = append(l.touched, p)
	if s := l.static[fullName(p)]; s != nil && s.UID == p.UID {
		l.staticVersion++
		delete(l.static, fullName(p))
	}
}

// publish makes the loop's state visible to other goroutines.
func (l *Loop) publish() {
	problems := l.problems()
	defer l.cfg.Published()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.pods = published(l.mu.pods, l.pods, l.touched)
	l.mu.problems = problems
	l.mu.rejected = maps.Clone(l.rejected)
	l.mu.seen = l.seen.Has(staticpod.SourceAPI)
	l.touched = nil
}

// published returns the desired pods ordered by namespace and name, given the previous list and the
// pods touched since. It does not modify before, which readers may still use. A few changes cost a
// copy rather than a sort.
func published(before []*v1.Pod, byUID map[types.UID]*v1.Pod, touched []*v1.Pod) []*v1.Pod {
	if len(touched) == 0 {
		return before
	}
	if len(touched) > len(before)/8 {
		return slices.SortedFunc(maps.Values(byUID), byName)
	}
	list := slices.Clone(before)
	for _, p := range touched {
		i, found := slices.BinarySearchFunc(list, p, byName)
		switch want := byUID[p.UID]; {
		case want == nil || byName(want, p) != 0: // removed or renamed
			if found {
				list = slices.Delete(list, i, i+1)
			}
		case found:
			list[i] = want
		default:
			list = slices.Insert(list, i, want)
		}
	}
	return list
}

func byName(a, b *v1.Pod) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.UID, b.UID))
}
