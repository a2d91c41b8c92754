project:
  name: video-thumbnails
  packages:
    video:
      actions:
        thumbnail:
          function: thumbnail
          programs: [ffmpeg]
          inputs:
            width: 160
