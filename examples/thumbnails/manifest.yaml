project:
  name: thumbnails
  packages:
    images:
      dependencies:
        bucket:
          location: /whisk.system/s3
          inputs:
            endpoint: $S3_ENDPOINT
            bucket: $S3_BUCKET
            accessKeyId: $AWS_ACCESS_KEY_ID
            secretAccessKey: $AWS_SECRET_ACCESS_KEY
            encoding: base64
      actions:
        shrink:
          function: shrink.py
          inputs:
            longest: 64
      sequences:
        thumbnail:
          actions: bucket/read, shrink, bucket/write
      triggers:
        uploaded:
          feed: bucket/changes
          inputs:
            prefix: uploads/
            suffix: .png
            events: [created, changed]
            pollSeconds: 2
      rules:
        make-thumbnail:
          trigger: uploaded
          action: thumbnail
          ordered: true
