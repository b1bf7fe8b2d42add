module dynamokv.io/examples

go 1.27.0

require dynamokv.io/client/go v0.0.0

require github.com/coder/websocket v1.8.15 // indirect

replace dynamokv.io/client/go => ../client/go
