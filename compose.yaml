# `docker compose up` builds the image from the sources, and starts three members.
name: quorate
include: [packaging/compose.yaml]
