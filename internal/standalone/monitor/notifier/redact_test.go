package notifier

import "testing"

func TestRedact(t *testing.T) {
	const denied = "post ntfy.example.com/topic77: s3cr@t denied"
	for _, test := range []struct{ url, text, want string }{
		{"ntfy://ntfy.example.com/topic77", denied, "post ntfy.example.com/***: s3cr@t denied"},
		{"smtp://me:s3cr%40t@ntfy.example.com/?to=topic77", denied, "post ntfy.example.com/***: *** denied"},
		{"pushbullet://topic77", denied, "post ntfy.example.com/***: s3cr@t denied"},
		{"ntfy://me:password@host.example/a", "the user's password is wrong", "the user's *** is wrong"},
		{"generic://host.example/?s3cret", "no s3cret", "no ***"},
		{
			"generic+http://127.0.0.1:8099/hook?template=json",
			`the webhook's template is no json: Post "http://127.0.0.1:8099/hook": dial 127.0.0.1:8099`,
			`the webhook's template is no json: Post "http://127.0.0.1:8099/***": dial 127.0.0.1:8099`,
		},
		{
			"telegram://123456:AAtoken@telegram?chats=-1001",
			`telegram: Post "https://api.telegram.org/bot123456:AAtoken/sendMessage": no route`,
			`telegram: Post "https://api.telegram.org/***": no route`,
		},
		{"zulip://bot:abc@host.example", `Post "https://bot:abc@host.example/api": EOF`, `Post "https://host.example/***": EOF`},
	} {
		if got := redact(test.text, test.url); got != test.want {
			t.Errorf("%s:\n got %s\nwant %s", test.url, got, test.want)
		}
	}
}
