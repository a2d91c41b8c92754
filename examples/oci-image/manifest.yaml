project:
  name: oci-image
  packages:
    images:
      actions:
        greet:
          docker: greeter:1
