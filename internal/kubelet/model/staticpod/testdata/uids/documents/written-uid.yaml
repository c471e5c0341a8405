{apiVersion: v1, kind: Pod, metadata: {name: written, uid: 00000000-1111-2222-3333-444444444444}, spec: {containers: [{name: c, image: i}]}}
