package volumeplugin

import "sync"

// locks is a set of mutexes by key, in which unused keys are deleted. The zero value is ready to
// use.
type locks struct {
	mu struct {
		sync.Mutex
		byKey map[string]*keyLock
	}
}

// A keyLock is the mutex of one key. users counts the callers that have locked it or wait for it.
type keyLock struct {
	sync.Mutex
	users int
}

// lock locks key and returns the function that unlocks it.
func (l *locks) lock(key string) (unlock func()) {
	l.mu.Lock()
	if l.mu.byKey == nil {
		l.mu.byKey = map[string]*keyLock{}
	}
	entry := l.mu.byKey[key]
	if entry == nil {
		entry = &keyLock{}
		l.mu.byKey[key] = entry
	}
	entry.users++
	l.mu.Unlock()
	entry.Lock()
	return func() {
		entry.Unlock()
		l.mu.Lock()
		defer l.mu.Unlock()
		entry.users--
		if entry.users == 0 {
			delete(l.mu.byKey, key)
		}
	}
}
