service: blog
frameworkVersion: '3'

provider:
  name: openwhisk
  runtime: nodejs:default

plugins:
  - serverless-openwhisk

package:
  excludeDevDependencies: false
  patterns: ['!**', handler.js]

functions:
  count:
    handler: handler.count
  estimate:
    handler: handler.estimate
    parameters:
      wordsPerMinute: 200
  readingTime:
    sequence: [count, estimate]
    events:
      - trigger: published
  slug:
    handler: handler.slug
    events:
      - http: GET /slug

resources:
  apigw:
    basepath: /blog
