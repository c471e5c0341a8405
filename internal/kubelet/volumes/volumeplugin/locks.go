package volumeplugin

import "sync"

// locks is a set of mutexes by key, in which unused keys are deleted. The zero value is ready to
// use.
type locks struct {
	mu struct {
		sync.Mutex
		held map[string]*held
	}
}

type held struct {
	sync.Mutex
	users int
}

// lock locks key and returns the function that unlocks it.
func (l *locks) lock(key string) (unlock func()) {
	l.mu.Lock()
	if l.mu.held == nil {
		l.mu.held = map[string]*held{}
	}
	own := l.mu.held[key]
	if own == nil {
		own = &held{}
		l.mu.held[key] = own
	}
	own.users++
	l.mu.Unlock()
	own.Lock()
	return func() {
		own.Unlock()
		l.mu.Lock()
		defer l.mu.Unlock()
		if own.users--; own.users == 0 {
			delete(l.mu.held, key)
		}
	}
}
