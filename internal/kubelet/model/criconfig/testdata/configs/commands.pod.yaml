apiVersion: v1
kind: Pod
metadata: {name: commands, namespace: default, uid: u-commands}
spec:
  containers:
  - name: main
    image: "a:1"
    command: ["/demo", "echo"]
    args: ["$(GREETING) $(NOBODY) $$(GREETING)"]
    env:
    - {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: GREETING, value: "hello $(NAME)"}
