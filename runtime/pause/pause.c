// pause is the first process of a pod: it keeps the pod's namespaces alive until it is signalled.
//
// It is C because every pod has one: the Go runtime would cost a megabyte and six threads.

#include <signal.h>
#include <stddef.h>

int main(void) {
	// The kernel discards a signal to the init process of a PID namespace unless it is handled
	// or blocked.
	sigset_t stop;
	sigemptyset(&stop);
	sigaddset(&stop, SIGINT);
	sigaddset(&stop, SIGTERM);
	if (sigprocmask(SIG_BLOCK, &stop, NULL) != 0)
		return 1;

	// With shareProcessNamespace, orphans become children of this process. The kernel reaps the
	// children of a process that ignores SIGCHLD.
	if (signal(SIGCHLD, SIG_IGN) == SIG_ERR)
		return 1;

	while (sigwaitinfo(&stop, NULL) < 0)
		; // interrupted, for example by the freezer
	return 0;
}
