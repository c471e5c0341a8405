#!/bin/sh
# workload NAME: the program of every container in a scenario. It records what happens to it in /host/journal.
#
#   PLAN     what each run does: "stay" or an exit code. The last item repeats. Default: stay.
#   ON_TERM  the exit code after the stop signal, or "ignore". Default: 0.
#   MESSAGE  what it leaves when it exits: short, long, log or wide.
#   SERVE    if set, it serves /host on port 8080.
#
# SIGUSR1 makes it exit with the code in /host/NAME.exit.
name=$1

note() { echo "$name $*" >>/host/journal; }

leave() {
	trap '' TERM USR2
	case $MESSAGE in
	short) echo "last words of $name" >/dev/termination-log ;;
	long) seq 1 2000 >/dev/termination-log ;;
	log) seq 1 100 ;;
	wide) seq -s . 1 6000 ;;
	esac
	note "exit $1"
	exit "$1"
}

# A kubelet may repeat the stop signal, so only the first is recorded.
stop() {
	trap '' TERM USR2
	note "$1"
	[ "$ON_TERM" = ignore ] || leave "${ON_TERM:-0}"
}

trap 'stop TERM' TERM
trap 'stop USR2' USR2
trap 'leave "$(cat "/host/$name.exit")"' USR1
umask 0

runs=$(grep -c "^$name start" /host/journal)
for step in ${PLAN:-stay}; do
	[ "$runs" -gt 0 ] || break
	runs=$((runs - 1))
done

: >"/host/$name.alive"
[ -z "$SERVE" ] || httpd -p 8080 -h /host
note "start $step"
[ "$step" = stay ] || leave "$step"
sleep 1d &
while :; do wait; done
