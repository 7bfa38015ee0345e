module github.com/catalystcommunity/corndogs/clients/go

go 1.24
